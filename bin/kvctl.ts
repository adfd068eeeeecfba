#!/usr/bin/env node
/** The kvctl executable. The implementation is in program.ts. */
import { runProgram } from "./program.ts";

void runProgram(process.argv.slice(2), process).then((code) => {
  // process.exit could truncate output that is still buffered for a pipe.
  process.exitCode = code;
});
