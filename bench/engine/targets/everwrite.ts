/** Adapter for Everwrite's engine, through its public API with default options. */
import { type Engine, openEngine } from "../../../native-free-engine/index.ts";
import type { BenchTarget, TargetAdapter, TargetScanOptions } from "../target.ts";

const drainPollMs = 2;

export const everwrite: TargetAdapter = {
  name: "everwrite",
  notes: ["all options at their defaults; scans by nextMany(1000)"],
  relativeSpeed: 3,
  open: async ({ directory }) => engineTarget(await openEngine(directory)),
};

/** Passes `--cache` to child processes. */
const cacheVariable = "EVERWRITE_BENCH_CACHE_MIB";

export function useOtherCache(mib: number | undefined): void {
  process.env[cacheVariable] = `${mib ?? ""}`;
}

/** Returns an adapter with the cache that `useOtherCache` selected, if any. */
export function otherCacheTargets(): TargetAdapter[] {
  const mib = Number(process.env[cacheVariable]);
  if (!mib) return [];
  const open: TargetAdapter["open"] = async ({ directory }) =>
    engineTarget(await openEngine(directory, { cacheBytes: mib * 2 ** 20 }));
  return [
    { ...everwrite, name: `everwrite-${mib}MiB`, notes: [`a block cache of ${mib} MiB`], open },
  ];
}

export function engineTarget(engine: Engine): BenchTarget {
  return {
    put: (key, value) => engine.put(key, value),
    putDurable: (key, value) => engine.put(key, value, { sync: true }),
    delete: (key) => engine.delete(key),
    batch: (entries) =>
      engine.batch(entries.map(({ key, value }) => ({ type: "put" as const, key, value }))),
    get: (key) => engine.get(key),
    getSync: (key) => engine.getSync(key),
    getMany: (keys) => engine.getMany(keys),
    scan: async ({ from, reverse = false, count, onEntry }: TargetScanOptions) => {
      const scan = engine.scan(
        reverse ? { lte: from, limit: count, reverse } : { gte: from, limit: count },
      );
      let entries = 0;
      for (;;) {
        const pairs = await scan.nextMany(Math.min(1000, count ?? 1000));
        entries += pairs.length;
        if (onEntry !== undefined) for (const pair of pairs) onEntry(pair[0], pair[1]);
        if (pairs.length === 0 || entries === count) break;
      }
      await scan.close();
      return entries;
    },
    drain: async () => {
      while (engine.stats().backgroundJobs > 0) {
        await new Promise((resolve) => setTimeout(resolve, drainPollMs));
      }
    },
    engineStats: () => {
      const stats = engine.stats();
      const levels = stats.levels.filter(({ tables }) => tables > 0);
      const level0Tables = levels.find(({ level }) => level === 0)?.tables ?? 0;
      return {
        level0Tables,
        tables: levels.reduce((sum, { tables }) => sum + tables, 0),
        // Builds before 0.3.0 lack this statistic, and read each level 0 table separately.
        sortedRuns:
          stats.sortedRuns ?? level0Tables + levels.filter(({ level }) => level > 0).length,
        levels: levels.map(({ level, bytes }) => `L${level} ${bytes >> 20} MiB`).join(", "),
        writeAmplification: stats.writeAmplification,
        flushes: stats.flushes,
        compactions: stats.compactions,
        trivialMoves: stats.trivialMoves,
        stallMs: stats.stallMs,
        cacheHits: stats.cacheHits,
        cacheMisses: stats.cacheMisses,
      };
    },
    close: () => engine.close(),
  };
}
