/** Generates YCSB operations for an engine, and defines the counters that verify a workload. */
import { type Chance, keyBytes, keyOf, scattered, type Values, Zipf } from "../lib/keys.ts";
import { scanEntriesMax, type Workload } from "../lib/workloads.ts";
import type { Target } from "./target.ts";

export interface MixRequest {
  readonly target: Target;
  readonly workload: Workload;
  readonly n: number;
  readonly values: Values;
  readonly chance: Chance;
}

export function mixOperation(request: MixRequest, tally: Tally): (i: number) => unknown {
  const { target, workload, n, values, chance } = request;
  const { mix } = workload;
  if (mix === undefined) throw new Error(`workload ${workload.name} has no operation mix`);
  const zipf = new Zipf(n, chance);
  // Inserts use indexes from n upwards. Later workloads on the same database reuse them.
  let end = n;
  // Hashing the rank spreads popular keys over the key space.
  const pick = (): number =>
    mix.latest ? Math.max(0, end - 1 - zipf.rank()) : scattered(zipf.rank(), n);
  let version = 0;
  const put = (index: number): unknown => {
    tally.givenBytes += keyBytes + values.bytes;
    version += 1;
    return target.put(keyOf(index), values.of(index, version));
  };
  const { read, update, insert, scan } = mix;
  return (): unknown => {
    const draw = chance.below(100);
    if (draw < read) {
      tally.asked += 1;
      return target.get(keyOf(pick()));
    }
    if (draw < read + update) return put(pick());
    if (draw < read + update + insert) return put(end++);
    if (draw < read + update + insert + scan) {
      return target.scan({ from: keyOf(pick()), count: 1 + chance.below(scanEntriesMax) });
    }
    const index = pick();
    tally.asked += 1;
    return (async () => {
      if ((await target.get(keyOf(index))) !== undefined) tally.found += 1;
      await put(index);
    })();
  };
}

export interface Tally {
  asked: number;
  found: number;
  /** Entries returned by scans. */
  entries: number;
  /** Key and value bytes passed to writes. */
  givenBytes: number;
}

export function emptyTally(): Tally {
  return { asked: 0, found: 0, entries: 0, givenBytes: 0 };
}
