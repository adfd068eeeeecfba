/** salvage: recovers the readable data of a corrupt database. */

import { join } from "node:path";
import type { Engine, SalvageReport } from "../../native-free-engine/index.ts";
import { quote } from "../cli/bytes.ts";
import type { CommandSpec, Invocation } from "../cli/command.ts";
import { exitCodes } from "../cli/exit.ts";
import { exists } from "../cli/files.ts";
import { withProgress } from "../cli/progress.ts";
import { count, plural } from "../cli/units.ts";
import { requireDatabasePath, withDatabase } from "../data/database.ts";

export const salvageCommand: CommandSpec = {
  name: "salvage",
  summary: "rebuild a corrupt database from its readable data",
  examples: ["cp -r data data.bak && kvctl --db data salvage"],
  run: salvage,
};

async function salvage(invocation: Invocation): Promise<number> {
  const { output } = invocation;
  const { salvageLocalEngine } = await import("../../native-free-engine/salvage-local.ts");
  const directory = requireDatabasePath(invocation);
  // Only a node writes this file.
  if (exists(join(directory, "METADATA"))) {
    const { quarantineOffline } = await import("../../src/store/healing/quarantine-offline.ts");
    await quarantineOffline(directory);
  }
  const report = await withProgress(output, "salvaging the database", () =>
    salvageLocalEngine(directory),
  );
  const mayLackData = isIncomplete(report) || report.orderInferred;
  const recordsDeleted = mayLackData ? await withDatabase(invocation, "write", repairNode) : 0;
  await output.result({ ...report, recordsDeleted }, salvageText(report, recordsDeleted));
  return isIncomplete(report) ? exitCodes.partial : exitCodes.ok;
}

/**
 * If the directory belongs to a cluster node, marks its replicas as incomplete. The node then
 * rebuilds them from its peers, and does not report the lost keys as absent. Returns the number of
 * records that were deleted because their version metadata is lost.
 */
async function repairNode(engine: Engine): Promise<number> {
  const { isNodeDirectory } = await import("../../src/store/encoding/store-format.ts");
  if (!(await isNodeDirectory(engine))) return 0;
  const { markIncomplete } = await import("../../src/store/offline/mark-incomplete.ts");
  const { repairLostActors } = await import("../../src/store/offline/lost-actors.ts");
  const { newActor } = await import("../../src/server/clock.ts");
  await markIncomplete(engine);
  return repairLostActors(engine, newActor);
}

/** True if salvage could not recover some of the data. */
function isIncomplete({ tablesLost, recordsSkipped, bytesLost, lost }: SalvageReport): boolean {
  return tablesLost + recordsSkipped + bytesLost > 0 || lost.some(isQuarantined);
}

function isQuarantined({ offset, bytes }: SalvageReport["lost"][number]): boolean {
  return offset === 0 && bytes === 0;
}

function salvageText(report: SalvageReport, recordsDeleted: number): string {
  const { tablesKept, tablesRewritten, tablesLost, logEntries, filesMoved } = report;
  const lines = report.lost.map((region) =>
    isQuarantined(region)
      ? `lost: the unreadable keys of ${region.file}`
      : `lost: ${plural(region.bytes, "byte")} of ${region.file} from byte ${region.offset}`,
  );
  for (const { key, file } of report.lostValues) {
    lines.push(
      `lost: a value of key ${"text" in key ? quote(key.text) : `0x${key.hex}`} in ${file}`,
    );
  }
  const unlisted = report.valuesLost - report.lostValues.length;
  if (unlisted > 0) lines.push(`lost: ${plural(unlisted, "more value")} in blob files`);
  if (recordsDeleted > 0) {
    const records = plural(recordsDeleted, "record");
    lines.push(`lost: the version metadata of ${records}; the node refills them from its peers`);
  }
  if (report.orderInferred) {
    lines.push("note: table order was inferred without a manifest; some values may be stale");
  }
  if (filesMoved.length > 0) lines.push(`moved to lost/: ${filesMoved.join(", ")}`);
  const tables = `${count(tablesKept)} kept, ${count(tablesRewritten)} rewritten`;
  const lostText = tablesLost === 0 ? "" : `, ${count(tablesLost)} lost`;
  const fromLogs = `${plural(logEntries, "entry", "entries")} from the WAL`;
  lines.push(`salvaged: tables ${tables}${lostText}; ${fromLogs}`);
  return `${lines.join("\n")}\n`;
}
