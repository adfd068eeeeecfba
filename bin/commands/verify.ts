/** verify: checks every file of a database for corruption. */

import type { VerifyReport } from "../../native-free-engine/index.ts";
import type { CommandSpec, Invocation } from "../lib/command.ts";
import { databaseOf } from "../lib/database.ts";
import { exits } from "../lib/exit.ts";
import { plural } from "../lib/units.ts";

export const verifyCommand: CommandSpec = {
  name: "verify",
  summary: "read and check every byte; exit 1 and the place of any damage",
  examples: ["kvctl --db data verify"],
  run: verify,
};

async function verify(invocation: Invocation): Promise<number> {
  const { output } = invocation;
  const { verifyEngine } = await import("../../native-free-engine/index.ts");
  const report = await verifyEngine(databaseOf(invocation));
  await output.result(report, verifyText(report));
  return report.ok ? exits.ok : exits.failure;
}

function verifyText(report: VerifyReport): string {
  const { problems, tables, tableEntries, logs, logEntries, droppedBytes, droppedAt } = report;
  const lines = problems.map(({ file, offset, what }) => {
    const place = offset === undefined ? file : `${file} at byte ${offset}`;
    return what.startsWith(file) ? `damaged: ${what}` : `damaged: ${place}: ${what}`;
  });
  if (droppedBytes > 0) {
    const place = droppedAt === undefined ? "the log" : droppedAt.file;
    const from = droppedAt === undefined ? "" : ` from byte ${droppedAt.offset}`;
    lines.push(
      `note: ${place} ends in an unfinished write (${plural(droppedBytes, "byte")}${from}), ` +
        "as a killed process leaves it; opening the database drops it",
    );
  }
  const inTables = `${plural(tables, "table")} with ${plural(tableEntries, "entry", "entries")}`;
  const inLogs = `${plural(logs, "log")} with ${plural(logEntries, "operation")}`;
  const verdict = report.ok ? "ok" : `${plural(problems.length, "problem")}`;
  lines.push(`${verdict}: ${inTables}, ${inLogs}`);
  return `${lines.join("\n")}\n`;
}
