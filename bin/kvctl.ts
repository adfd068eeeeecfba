#!/usr/bin/env node
/** The kvctl executable. The implementation is in program.ts. */
import { runProgram } from "./program.ts";

void runProgram(process.argv.slice(2), process).then((code) => {
  // Set exitCode instead of calling process.exit, which could truncate buffered output.
  process.exitCode = code;
});
