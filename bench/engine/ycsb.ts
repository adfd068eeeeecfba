/** Generates YCSB operations for an engine, and defines the counters that verify a workload. */
import {
  hashToRange,
  keyAt,
  keyBytes,
  type ValuePool,
  type Xorshift32,
  Zipf,
} from "../lib/keys.ts";
import { scanEntriesMax, type Workload } from "../lib/workloads.ts";
import type { BenchTarget } from "./target.ts";

export interface MixOptions {
  readonly target: BenchTarget;
  readonly workload: Workload;
  /** Number of keys in the data set. */
  readonly n: number;
  readonly values: ValuePool;
  readonly random: Xorshift32;
}

export function mixOperation(
  request: MixOptions,
  counters: WorkloadCounters,
): (i: number) => unknown {
  const { target, workload, n, values, random } = request;
  const { mix } = workload;
  if (mix === undefined) throw new Error(`workload ${workload.name} has no operation mix`);
  const zipf = new Zipf(n, random);
  // Every workload inserts from key index n, so it may overwrite an earlier workload's inserts.
  let nextInsertIndex = n;
  // Picks a key index. Hashing the Zipf popularity rank spreads hot keys over the key space.
  const pick = (): number =>
    mix.latest ? Math.max(0, nextInsertIndex - 1 - zipf.rank()) : hashToRange(zipf.rank(), n);
  let version = 0;
  const put = (index: number): unknown => {
    counters.userBytes += keyBytes + values.bytes;
    version += 1;
    return target.put(keyAt(index), values.valueAt(index, version));
  };
  const { read, update, insert, scan } = mix;
  return (): unknown => {
    const draw = random.below(100);
    if (draw < read) {
      counters.lookupCount += 1;
      return target.get(keyAt(pick()));
    }
    if (draw < read + update) return put(pick());
    if (draw < read + update + insert) return put(nextInsertIndex++);
    if (draw < read + update + insert + scan) {
      return target.scan({ from: keyAt(pick()), count: 1 + random.below(scanEntriesMax) });
    }
    const index = pick();
    counters.lookupCount += 1;
    return (async () => {
      if ((await target.get(keyAt(index))) !== undefined) counters.hitCount += 1;
      await put(index);
    })();
  };
}

export interface WorkloadCounters {
  lookupCount: number;
  hitCount: number;
  /** Entries returned by scans. */
  scannedEntryCount: number;
  /** Key and value bytes passed to writes. */
  userBytes: number;
}

export function emptyWorkloadCounters(): WorkloadCounters {
  return { lookupCount: 0, hitCount: 0, scannedEntryCount: 0, userBytes: 0 };
}
