/** Adapter for Everwrite's engine, through its public API. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Engine } from "../../../native-free-engine/index.ts";
import type { BenchTarget, TargetScanOptions } from "../target.ts";

const drainPollMs = 2;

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
      while (engine.stats().backgroundJobs > 0) await sleep(drainPollMs);
    },
    engineStats: () => {
      const stats = engine.stats();
      const levels = stats.levels.filter(({ tables }) => tables > 0);
      return {
        level0Tables: levels.find(({ level }) => level === 0)?.tables ?? 0,
        tables: levels.reduce((sum, { tables }) => sum + tables, 0),
        sortedRuns: stats.sortedRuns,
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
