/**
 * `npm run campaign -- sharing [--seconds 300] [--processes 8] [--no-kills]`: processes increment and
 * transfer in one directory while they start, exit and are killed. Exits 1 if an acknowledged write is
 * lost or repeated, or if a call fails for any cause but a killed holder.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { runSharing } from "./run.mjs";

const { values } = parseArgs({
  options: {
    seconds: { type: "string", default: "300" },
    processes: { type: "string", default: "8" },
    "no-kills": { type: "boolean", default: false },
  },
});
const directory = mkdtempSync(join(tmpdir(), "everwrite-sharing-"));
process.on("exit", () => rmSync(directory, { recursive: true, force: true }));
const { problems, ...totals } = await runSharing({
  directory,
  seconds: Number(values.seconds),
  processes: Number(values.processes),
  kills: !values["no-kills"],
});
console.log([...problems, JSON.stringify(totals)].join("\n"));
process.exitCode = problems.length === 0 ? 0 : 1;
