/** stats: levels, sizes and counters of a database. */

import type { EngineStats } from "../../native-free-engine/index.ts";
import type { CommandSpec, Invocation } from "../lib/command.ts";
import { diskBytes, withDatabase } from "../lib/database.ts";
import { formatTable } from "../lib/table.ts";
import { count, plural, size } from "../lib/units.ts";

export const statsCommand: CommandSpec = {
  name: "stats",
  summary: "show level sizes, memtable, write amplification and cache statistics",
  examples: ["kvctl --db data stats", "kvctl --db data stats --json"],
  run: stats,
};

async function stats(invocation: Invocation): Promise<void> {
  const { output } = invocation;
  const engineStats = await withDatabase(invocation, "read", async (engine) => engine.stats());
  const problem = engineStats.backgroundError?.message;
  await output.result({ ...engineStats, backgroundError: problem }, statsText(engineStats));
}

function statsText(stats: EngineStats): string {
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
    ["memtable", `${size(memtableBytes)}, ${size(flushQueueBytes)} waiting for a flush`],
    ["WAL", size(stats.logBytes)],
    ["write amplification", stats.userBytes === 0 ? "-" : stats.writeAmplification.toFixed(2)],
    ["cache", `${size(stats.cacheBytes)} of ${size(stats.cacheBytesMax)}`],
    ["cache hit rate", reads === 0 ? "-" : `${((100 * cacheHits) / reads).toFixed(1)} %`],
    ["replayed on open", `${plural(recovery.entries, "entry", "entries")} from the WAL`],
    ["dropped on open", `${size(recovery.droppedBytes)} of an unfinished write`],
  ];
  const shown = metrics.filter(([name]) => name !== "dropped on open" || recovery.droppedBytes > 0);
  const levelText = levels.length === 0 ? "no tables yet\n" : table;
  return `${levelText}\n${shown.map(([name, value]) => `${name.padEnd(20)}${value}\n`).join("")}`;
}
