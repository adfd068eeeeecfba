/** stats: levels, sizes and counters of a database or of running nodes. */

import { type CommandSpec, flags, type Invocation } from "../cli/command.ts";
import { exitCodes } from "../cli/exit.ts";
import { formatTable } from "../cli/table.ts";
import { count, plural, size } from "../cli/units.ts";
import { withClient } from "../cluster/connection.ts";
import {
  type EngineStatsJson,
  missingNodesText,
  nodeFlag,
  rejectNodeFlag,
  requestStorage,
} from "../cluster/node-storage.ts";
import { diskBytes, withDatabase } from "../data/database.ts";

export const statsCommand: CommandSpec = {
  name: "stats",
  summary: "show level sizes, memtable, write amplification and cache statistics",
  options: [nodeFlag, flags.timeout],
  examples: [
    "kvctl --db data stats",
    "kvctl --db data stats --json",
    "kvctl -e localhost:7400 stats",
  ],
  run: stats,
};

async function stats(invocation: Invocation): Promise<number> {
  if (invocation.endpoints) return clusterStats(invocation);
  rejectNodeFlag(invocation);
  const { output } = invocation;
  const engineStats = await withDatabase(invocation, "read", async (engine) => engine.stats());
  const json = { ...engineStats, backgroundError: engineStats.backgroundError?.message };
  await output.result(json, statsText(json));
  return exitCodes.ok;
}

async function clusterStats(invocation: Invocation): Promise<number> {
  const reply = await withClient(invocation, (client) =>
    requestStorage(invocation, client, "storage"),
  );
  const sections = reply.nodes.map(({ node, address, engine }) => {
    const problem = engine.backgroundError === undefined ? "" : `! ${engine.backgroundError}\n`;
    return `node ${node} (${address})\n${statsText(engine)}${problem}`;
  });
  await invocation.output.result(reply, sections.join("\n") + missingNodesText(reply.missing));
  return reply.missing.length === 0 ? exitCodes.ok : exitCodes.partial;
}

function blobFilesText({ blobFiles, blobBytes, blobGarbageBytes }: EngineStatsJson): string {
  if (blobFiles === 0) return "0";
  return `${count(blobFiles)}, ${size(blobBytes)}, of which ${size(blobGarbageBytes)} is garbage`;
}

function statsText(stats: EngineStatsJson): string {
  const levels = stats.levels.filter(({ tables }) => tables > 0);
  const table = formatTable(levels, {
    level: (row) => row.level,
    tables: (row) => count(row.tables),
    bytes: (row) => size(row.bytes),
    entries: (row) => count(row.entries),
    tombstones: (row) => count(row.tombstones),
  });
  const { cacheHits, cacheMisses, recovery, memtableBytes, flushQueueBytes } = stats;
  const reads = cacheHits + cacheMisses;
  const metrics: readonly (readonly [string, string])[] = [
    ["on disk", size(diskBytes(stats))],
    ["blob files", blobFilesText(stats)],
    ["memtable", `${size(memtableBytes)}, ${size(flushQueueBytes)} waiting for a flush`],
    ["WAL", size(stats.logBytes)],
    ["write amplification", stats.userBytes === 0 ? "-" : stats.writeAmplification.toFixed(2)],
    ["sorted runs", count(stats.sortedRuns)],
    ["cache", `${size(stats.cacheBytes)} of ${size(stats.cacheBytesMax)}`],
    ["cache hit rate", reads === 0 ? "-" : `${((100 * cacheHits) / reads).toFixed(1)} %`],
    ["replayed on open", `${plural(recovery.entries, "entry", "entries")} from the WAL`],
    ["dropped on open", `${size(recovery.droppedBytes)} of an unfinished write`],
  ];
  const shown = metrics.filter(([name]) => name !== "dropped on open" || recovery.droppedBytes > 0);
  const levelText = levels.length === 0 ? "no tables yet\n" : table;
  return `${levelText}\n${shown.map(([name, value]) => `${name.padEnd(20)}${value}\n`).join("")}`;
}
