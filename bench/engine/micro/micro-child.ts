/** Child process that runs one microbenchmark suite and sends the results to the parent. */

import { runChildTask, sendToParent } from "../../lib/child-process.ts";
import { runMicroSuite } from "./harness.ts";
import { microSuites } from "./suites.ts";

runChildTask(async (name: string) => {
  const suite = microSuites.find((candidate) => candidate.name === name);
  if (suite === undefined) throw new Error(`unknown microbenchmark suite ${name}`);
  await sendToParent(await runMicroSuite(suite));
});
