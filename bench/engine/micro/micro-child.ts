/** Child process that runs one microbenchmark suite and sends the results to the parent. */

import { runChildTask, sendToParent } from "../../lib/child-process.ts";
import { type MicroTask, runMicroSuite } from "./harness.ts";
import { jsonSuite } from "./json.ts";
import { microSuites } from "./suites.ts";
import { throughputSuites } from "./throughput.ts";

runChildTask(async (task: MicroTask) => {
  const { name } = task;
  const suite = [...microSuites, ...throughputSuites, jsonSuite].find(
    (candidate) => candidate.name === name,
  );
  if (suite === undefined) throw new Error(`unknown microbenchmark suite ${name}`);
  await sendToParent(await runMicroSuite(suite, task));
});
