/** Entry point of `npm run bench`. */
import { runProgram } from "./lib/commands.ts";
import { checkoutProgram } from "./program.ts";

process.exitCode = await runProgram(checkoutProgram, process.argv.slice(2), {
  print: (text) => void process.stdout.write(`${text}\n`),
  note: (line) => void process.stderr.write(`${line}\n`),
});
