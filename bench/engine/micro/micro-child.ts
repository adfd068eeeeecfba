/** Runs one micro suite, named by the argument, in this process alone, and sends its results. */

import { send, serve } from "../../lib/child-process.ts";
import { runMicroSuite } from "./harness.ts";
import { microSuites } from "./suites.ts";

serve(async (name: string) => {
  const suite = microSuites.find((candidate) => candidate.name === name);
  if (suite === undefined) throw new Error(`there is no micro suite named ${name}`);
  await send(await runMicroSuite(suite));
});
