/** The workloads of updates and transactions. Each checks the stored result after it is measured. */
import type { ValuePool, Xorshift32 } from "../lib/keys.ts";
import { closedLoop, type LoadResult } from "./load-generator.ts";
import {
  type ClusterMeasurement,
  keysPerBatch,
  keysPerTransaction,
  type UpdateWorkload,
} from "./plan.ts";
import type { StoreUpdates } from "./store.ts";

export interface Workload {
  run(seconds: number): Promise<LoadResult & Pick<ClusterMeasurement, "fewestOfCaller">>;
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
    case "atomic-hot":
      return transfers(options);
    default:
      return transactions(options, keysPerTransaction[workload]);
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
    verify: () => verifyLastWrites(updates, values, lastWritten),
  };
}

/** `lastWritten` has the number of each key's last write. */
async function verifyLastWrites(
  updates: StoreUpdates,
  values: ValuePool,
  lastWritten: ReadonlyMap<number, number>,
): Promise<void> {
  const indexes = [...lastWritten.keys()].slice(0, verifiedKeysMax);
  for (const [i, { value }] of (await readAll(updates, indexes)).entries()) {
    const index = indexes[i]!;
    if (value === undefined || !values.valueAt(index, lastWritten.get(index)).equals(value))
      throw new Error(`key ${index} does not hold its last written value`);
  }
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

/**
 * Each caller cycles through its own keys. Consecutive transactions share none, because a store may
 * release its locks after the reply.
 */
function transactions(
  { updates, values, n, callers }: UpdateWorkloadOptions,
  length: number,
): Workload {
  const keysPerCaller = Math.floor(n / callers);
  if (keysPerCaller < 2 * length) {
    const problem = `${callers} callers need ${2 * length * callers} keys`;
    throw new Error(`${problem} for transactions of ${length}, got ${n}; raise --n`);
  }
  const lastWritten = new Map<number, number>();
  const writesOf = new Array<number>(callers).fill(0);
  const nextEntry = (caller: number) => {
    const write = ++writesOf[caller]!;
    const index = (write % keysPerCaller) * callers + caller;
    lastWritten.set(index, write);
    return { index, value: values.valueAt(index, write) };
  };
  const operate = (caller: number) =>
    updates.setAtomically!(Array.from({ length }, () => nextEntry(caller)));
  return {
    run: (seconds) => closedLoop({ callers, seconds, operate, onResult: () => undefined }),
    verify: () => verifyLastWrites(updates, values, lastWritten),
  };
}

/** Even callers move 1 in one direction, and odd callers move 2 in the other. */
async function transfers({ updates, callers }: UpdateWorkloadOptions): Promise<Workload> {
  let expected = (await updates.transfer!(0))[1]!;
  return {
    run: async (seconds) => {
      const completed = new Array<number>(callers).fill(0);
      const operate = async (caller: number): Promise<void> => {
        const amount = caller % 2 === 0 ? 1 : -2;
        const [first, second] = await updates.transfer!(amount);
        if (first! + second! !== 0) throw new Error(`the balances are ${first} and ${second}`);
        expected += amount;
        completed[caller]! += 1;
      };
      const result = await closedLoop({ callers, seconds, operate, onResult: () => undefined });
      return { ...result, fewestOfCaller: Math.min(...completed) };
    },
    verify: async () => {
      const [, balance] = await updates.transfer!(0);
      if (balance !== expected) throw new Error(`the balance is ${balance}, expected ${expected}`);
    },
  };
}

async function readAll(updates: StoreUpdates, indexes: readonly number[]) {
  const batches = [];
  for (let from = 0; from < indexes.length; from += keysPerBatch)
    batches.push(await updates.readVersioned(indexes.slice(from, from + keysPerBatch)));
  return batches.flat();
}
