/** verify: checks the files of a database, or the tables and blob files of a cluster. */

import { resolve } from "node:path";
import type { VerifyReport } from "../../native-free-engine/index.ts";
import { mayBeNodeDirectory } from "../../src/files/volumes.ts";
import { type CommandSpec, flags, type Invocation } from "../cli/command.ts";
import { exitCodes, usageError } from "../cli/exit.ts";
import { withProgress } from "../cli/progress.ts";
import { plural } from "../cli/units.ts";
import { requireDatabasePath } from "../data/database.ts";

export const verifyCommand: CommandSpec = {
  name: "verify",
  summary: "check all database files for corruption; exit 1 if any is found",
  options: [
    flags.timeout,
    [
      "--accept-loss",
      "give up the damaged keys that no other replica has; they then read as absent",
    ],
  ],
  examples: ["kvctl --db data verify", "kvctl -e localhost:7400 verify"],
  run: verify,
};

async function verify(invocation: Invocation): Promise<number> {
  const { output, endpoints, options } = invocation;
  if (endpoints !== undefined || options["acceptLoss"] === true) {
    const { verifyCluster } = await import("../cluster/verify-cluster.ts");
    return verifyCluster(await withDirectoryNode(invocation));
  }
  const { verifyEngine } = await import("../../native-free-engine/index.ts");
  const directory = requireDatabasePath(invocation);
  const report = await withProgress(output, "verifying the database", () =>
    verifyEngine(directory),
  );
  await output.result(report, verifyText(report));
  return report.ok ? exitCodes.ok : exitCodes.failure;
}

/** Sends the request to the node in the directory of `--db`, and starts that node if it is stopped. */
async function withDirectoryNode(invocation: Invocation): Promise<Invocation> {
  const { db, endpoints } = invocation;
  if (!db || endpoints) return invocation;
  if (!mayBeNodeDirectory(db))
    throw usageError(
      `--accept-loss needs a directory of open or of a node, and ${db} is neither`,
      'for a database of openEngine, run "kvctl salvage"',
    );
  return { ...invocation, db: undefined, endpoints: resolve(db), isLocalNode: true };
}

function verifyText(report: VerifyReport): string {
  const { problems, tables, tableEntries, logs, logEntries, droppedBytes, droppedAt } = report;
  const lines = problems.map(({ file, offset, what }) => {
    const location = offset === undefined ? file : `${file} at byte ${offset}`;
    return what.startsWith(file) ? `damaged: ${what}` : `damaged: ${location}: ${what}`;
  });
  if (droppedBytes > 0) {
    const location = droppedAt === undefined ? "the WAL" : droppedAt.file;
    const from = droppedAt === undefined ? "" : ` from byte ${droppedAt.offset}`;
    lines.push(
      `note: ${location} ends in an unfinished write (${plural(droppedBytes, "byte")}${from}), ` +
        "which is normal after a crash; opening the database discards it",
    );
  }
  const inTables = `${plural(tables, "table")} with ${plural(tableEntries, "entry", "entries")}`;
  const { blobFiles, blobRecords } = report;
  const inBlobFiles =
    blobFiles === 0
      ? ""
      : `, ${plural(blobFiles, "blob file")} with ${plural(blobRecords, "record")}`;
  const inLogs = `${plural(logs, "log")} with ${plural(logEntries, "operation")}`;
  const verdict = report.ok ? "ok" : `${plural(problems.length, "problem")}`;
  lines.push(`${verdict}: ${inTables}${inBlobFiles}, ${inLogs}`);
  return `${lines.join("\n")}\n`;
}
