/** The process that runs one microbenchmark suite. */
import { serveCalls } from "../../lib/child-calls.ts";
import { type MicroTask, runMicroSuite } from "./harness.ts";
import { jsonSuite } from "./json.ts";
import { microSuites } from "./suites.ts";
import { throughputSuites } from "./throughput.ts";

export type MicroCalls = typeof calls;

const suites = [...microSuites, jsonSuite, ...throughputSuites];

const calls = {
  run: (task: MicroTask) => runMicroSuite(suites.find(({ name }) => name === task.name)!, task),
};

serveCalls(calls);
