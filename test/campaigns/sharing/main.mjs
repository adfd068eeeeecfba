/**
 * `npm run campaign -- sharing [--seconds 300] [--processes 8] [--endings close,idle,exit,kill]`: processes
 * increment and transfer in one directory while they start and end. `exit` is `process.exit()`, and
 * `--no-kills` stands for `--endings close,idle`. Exits 1 if a call fails, or a write is lost or repeated.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { allEndings, runSharing } from "./run.mjs";

const { values } = parseArgs({
  options: {
    seconds: { type: "string", default: "300" },
    processes: { type: "string", default: "8" },
    endings: { type: "string", default: allEndings.join() },
    "no-kills": { type: "boolean", default: false },
  },
});
const directory = mkdtempSync(join(tmpdir(), "everwrite-sharing-"));
process.on("exit", () => rmSync(directory, { recursive: true, force: true }));
const { problems, ...totals } = await runSharing({
  directory,
  seconds: Number(values.seconds),
  processes: Number(values.processes),
  endings: values["no-kills"] ? allEndings.slice(0, 2) : values.endings.split(","),
});
console.log([...problems, JSON.stringify(totals)].join("\n"));
process.exitCode = problems.length === 0 ? 0 : 1;
