/** Implements getProperty(): maps LevelDB's property names to engine statistics. */
import type { EngineStats, LevelStats } from "../api.ts";

const filesAtLevelPattern = /^leveldb\.num-files-at-level(\d+)$/;

/** Returns an empty string for an unknown property. */
export function formatProperty(stats: EngineStats, name: string): string {
  const level = filesAtLevelPattern.exec(name)?.[1];
  if (level !== undefined) return String(stats.levels[Number(level)]?.tables ?? "");
  switch (name) {
    case "leveldb.stats":
      return formatStats(stats);
    case "leveldb.sstables":
      return stats.levels.map(formatLevel).join("") + formatBlobFiles(stats);
    case "leveldb.approximate-memory-usage":
      return String(stats.memtableBytes + stats.flushQueueBytes + stats.cacheBytes);
    default:
      return "";
  }
}

function formatLevel({ level, tables, bytes, entries }: LevelStats): string {
  const summary = tables === 0 ? "" : ` ${tables} tables, ${bytes} bytes, ${entries} entries\n`;
  return `--- level ${level} ---\n${summary}`;
}

function formatBlobFiles({ blobFiles, blobBytes }: EngineStats): string {
  return blobFiles === 0 ? "" : `--- blob files ---\n ${blobFiles} files, ${blobBytes} bytes\n`;
}

function formatStats(stats: EngineStats): string {
  const rows = stats.levels.map(({ level, tables, bytes, entries, tombstones }) =>
    formatRow([level, tables, toMiB(bytes), entries, tombstones]),
  );
  const { flushBytesWritten, compactionBytesRead, compactionBytesWritten } = stats;
  return [
    formatRow(["level", "tables", "MiB", "entries", "deleted"]),
    ...rows,
    "",
    `blob files ${stats.blobFiles}, ${toMiB(stats.blobBytes)} MiB, ` +
      `garbage ${toMiB(stats.blobGarbageBytes)} MiB`,
    `flushes ${stats.flushes}, written ${toMiB(flushBytesWritten)} MiB`,
    `compactions ${stats.compactions}, read ${toMiB(compactionBytesRead)} MiB, ` +
      `written ${toMiB(compactionBytesWritten)} MiB`,
    "",
  ].join("\n");
}

function formatRow(cells: readonly (string | number)[]): string {
  return cells.map((cell) => String(cell).padStart(10)).join(" ");
}

function toMiB(bytes: number): string {
  return (bytes / 2 ** 20).toFixed(1);
}
