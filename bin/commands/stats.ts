/** stats: levels, sizes and counters of a database. */

import type { EngineStats } from "../../native-free-engine/index.ts";
import type { CommandSpec, Invocation } from "../lib/command.ts";
import { diskBytes, withDatabase } from "../lib/database.ts";
import { exits } from "../lib/exit.ts";
import { table } from "../lib/table.ts";
import { count, plural, size } from "../lib/units.ts";

export const statsCommand: CommandSpec = {
  name: "stats",
  summary: "show level sizes, memtable, write amplification and cache statistics",
  examples: ["kvctl --db data stats", "kvctl --db data stats --json"],
  run: stats,
};

async function stats(invocation: Invocation): Promise<number> {
  const { output } = invocation;
  const found = await withDatabase(invocation, "read", async (engine) => engine.stats());
  const problem = found.backgroundError?.message;
  await output.result({ ...found, backgroundError: problem }, statsText(found));
  return exits.ok;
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
  const facts: readonly (readonly [string, string])[] = [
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
  const shown = facts.filter(([name]) => name !== "dropped on open" || recovery.droppedBytes > 0);
  const heading = ["level", "tables", "bytes", "entries", "tombstones"];
  const levelText = rows.length === 0 ? "no tables yet\n" : table(heading, rows);
  return `${levelText}\n${shown.map(([name, fact]) => `${name.padEnd(20)}${fact}\n`).join("")}`;
}
