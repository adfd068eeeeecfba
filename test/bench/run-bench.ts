/** Parses and runs the commands of `npm run bench`. */
import { execFile } from "node:child_process";
import { join } from "node:path";
import { parseCommandLine } from "../../bench/lib/commands.ts";
import { checkoutProgram } from "../../bench/program.ts";
import { root } from "../support/root.ts";

export const benchPath = join(root, "dist/bench/main.js");

/** Returns the options of a command line. Throws an error with commander's message. */
export function optionsOf(line: string) {
  return parseCommandLine(checkoutProgram, line.split(" "), { print() {}, note() {} }).options;
}

export function bench(
  line: string,
  ...args: string[]
): Promise<{ code: number; stdout: string; stderr: string }> {
  return new Promise((resolve) => {
    execFile(process.execPath, [benchPath, ...line.split(" "), ...args], (error, stdout, stderr) =>
      resolve({ code: error === null ? 0 : Number(error.code), stdout, stderr }),
    );
  });
}
