/** stats: levels, sizes and counters of a database. */

import type { EngineStats } from "../../native-free-engine/index.ts";
import type { CommandSpec, Invocation } from "../lib/command.ts";
import { diskBytes, withDatabase } from "../lib/database.ts";
import { exitCodes } from "../lib/exit.ts";
import { formatTable } from "../lib/table.ts";
import { count, plural, size } from "../lib/units.ts";

export const statsCommand: CommandSpec = {
  name: "stats",
  summary: "show level sizes, memtable, write amplification and cache statistics",
  examples: ["kvctl --db data stats", "kvctl --db data stats --json"],
  run: stats,
};

async function stats(invocation: Invocation): Promise<number> {
  const { output } = invocation;
  const engineStats = await withDatabase(invocation, "read", async (engine) => engine.stats());
  const problem = engineStats.backgroundError?.message;
  await output.result({ ...engineStats, backgroundError: problem }, statsText(engineStats));
  return exitCodes.ok;
}

function statsText(stats: EngineStats): string {
  const levels = stats.levels.filter(({ tables }) => tables > 0);
  const rows = levels.map((level) => [
    `${level.level}`,
    count(level.tables),
    size(level.bytes),
    count(level.entries),
    count(level.tombstones),
  ]);
  const { cacheHits, cacheMisses, recovery } = stats;
  const reads = cacheHits + cacheMisses;
  const metrics: readonly (readonly [string, string])[] = [
    ["on disk", size(diskBytes(stats))],
    [
      "memtable",
      `${size(stats.memtableBytes)}, ${size(stats.flushQueueBytes)} waiting for a flush`,
    ],
    ["WAL", size(stats.logBytes)],
    ["write amplification", stats.userBytes === 0 ? "-" : stats.writeAmplification.toFixed(2)],
    ["cache", `${size(stats.cacheBytes)} of ${size(stats.cacheBytesMax)}`],
    ["cache hit rate", reads === 0 ? "-" : `${((100 * cacheHits) / reads).toFixed(1)} %`],
    ["replayed on open", `${plural(recovery.entries, "entry", "entries")} from the WAL`],
    ["dropped on open", `${size(recovery.droppedBytes)} of an unfinished write`],
  ];
  const shown = metrics.filter(([name]) => name !== "dropped on open" || recovery.droppedBytes > 0);
  const heading = ["level", "tables", "bytes", "entries", "tombstones"];
  const levelText = rows.length === 0 ? "no tables yet\n" : formatTable(heading, rows);
  return `${levelText}\n${shown.map(([name, value]) => `${name.padEnd(20)}${value}\n`).join("")}`;
}
