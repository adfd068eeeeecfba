/** The workloads `set`, `cas` and `increment`. Each checks the stored result after it is measured. */
import type { ValuePool, Xorshift32 } from "../lib/keys.ts";
import { closedLoop, type LoadResult } from "./load-generator.ts";
import { keysPerBatch, type UpdateWorkload } from "./plan.ts";
import type { StoreUpdates } from "./store.ts";

export interface Workload {
  run(seconds: number): Promise<LoadResult>;
  /** Throws if the store does not hold what the runs have written. */
  verify?(): Promise<void>;
}

export interface UpdateWorkloadOptions {
  readonly updates: StoreUpdates;
  readonly values: ValuePool;
  readonly random: Xorshift32;
  /** Number of keys in the data set. */
  readonly n: number;
  readonly callers: number;
}

const verifiedKeysMax = 2_000;

export async function createUpdateWorkload(
  workload: UpdateWorkload,
  options: UpdateWorkloadOptions,
): Promise<Workload> {
  switch (workload) {
    case "set":
      return overwrites(options, (index, value) => options.updates.set(index, value));
    case "cas":
      return conditionalWrites(options);
    case "increment":
      return increments(options);
  }
}

/** Each caller writes a disjoint set of keys, so that the last value of each key is known. */
function overwrites(
  { updates, values, random, n, callers }: UpdateWorkloadOptions,
  write: (index: number, value: Buffer) => unknown,
): Required<Workload> {
  const lastWritten = new Map<number, number>();
  let writes = 0;
  const operate = (caller: number): unknown => {
    const index = random.below(Math.floor(n / callers)) * callers + caller;
    lastWritten.set(index, ++writes);
    return write(index, values.valueAt(index, writes));
  };
  return {
    run: (seconds) => closedLoop({ callers, seconds, operate, onResult: () => undefined }),
    verify: async () => {
      const indexes = [...lastWritten.keys()].slice(0, verifiedKeysMax);
      for (const [i, { value }] of (await readAll(updates, indexes)).entries()) {
        const index = indexes[i]!;
        if (value === undefined || !values.valueAt(index, lastWritten.get(index)).equals(value))
          throw new Error(`key ${index} does not hold its last written value`);
      }
    },
  };
}

async function conditionalWrites(options: UpdateWorkloadOptions): Promise<Workload> {
  const { updates, values, n } = options;
  const indexes = Array.from({ length: n }, (_, index) => index);
  const versions = (await readAll(updates, indexes)).map(({ version }) => version ?? "");
  let replaced = { index: 0, version: "" };
  const { run, verify } = overwrites(options, async (index, value) => {
    const version = versions[index]!;
    const next = await updates.compareAndSet!(index, value, version);
    if (next === undefined) throw new Error("a write with the current version was refused");
    versions[index] = next;
    replaced = { index, version };
  });
  return {
    run,
    verify: async () => {
      const { index, version } = replaced;
      if ((await updates.compareAndSet!(index, values.valueAt(index), version)) !== undefined)
        throw new Error("a write with a stale version was accepted");
      await verify();
    },
  };
}

async function increments({ updates, callers }: UpdateWorkloadOptions): Promise<Workload> {
  const operate = () => updates.increment!();
  const start = await operate();
  const totals: number[] = [];
  const onResult = (total: unknown): void => void totals.push(total as number);
  return {
    run: (seconds) => closedLoop({ callers, seconds, operate, onResult }),
    verify: async () => {
      totals.push(await operate());
      const wrong = Float64Array.from(totals)
        .sort()
        .findIndex((total, i) => total !== start + i + 1);
      if (wrong >= 0) throw new Error(`the counter skipped or repeated ${start + wrong + 1}`);
    },
  };
}

async function readAll(updates: StoreUpdates, indexes: readonly number[]) {
  const batches = [];
  for (let from = 0; from < indexes.length; from += keysPerBatch)
    batches.push(await updates.readVersioned(indexes.slice(from, from + keysPerBatch)));
  return batches.flat();
}
