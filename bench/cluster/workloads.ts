/** The workloads of `bench cluster speed`. Each checks what it reads. */
import { keyBytes, type ValuePool, type Xorshift32 } from "../lib/keys.ts";
import { batchCallers, keysPerBatch } from "./load-generator.ts";
import type { StoreClient, StoreEntry } from "./store.ts";

export interface WorkloadOptions {
  readonly client: StoreClient;
  readonly values: ValuePool;
  readonly random: Xorshift32;
  /** The client's keys. The first `n` are loaded, and `insert` appends more. */
  readonly keys: string[];
  readonly n: number;
  readonly callers: number;
}

export interface Workload {
  /** The number of operations that one call counts as. Default: 1. */
  readonly keysPerCall?: number;
  operate(caller: number): unknown;
  /** Throws if the result of `operate` is wrong. */
  onResult?(answer: unknown): void;
  /** Throws if the store does not hold what the calls have written. */
  verify?(): Promise<void>;
}

const verifiedKeysMax = 2_000;

/**
 * In the order of a run. `insert` is last, because it enlarges the data set. A function returns
 * undefined if the store lacks the operation.
 */
export const workloads = {
  write: overwrites,
  putMany: batchOverwrites,
  read: reads,
  getMany: batchReads,
  "atomic-2": (options) => transactions(options, 2),
  "atomic-10": (options) => transactions(options, 10),
  insert: inserts,
} satisfies Record<string, (options: WorkloadOptions) => Workload | undefined>;

export type WorkloadName = keyof typeof workloads;

/** Returns the concurrency levels at which a workload runs. */
export function callersOf(name: WorkloadName, requested: readonly number[]): readonly number[] {
  return name === "putMany" || name === "getMany" ? [batchCallers] : requested;
}

/** Each caller writes a disjoint set of keys, so that no key has concurrent writes. */
function randomIndexOf(caller: number, { random, n, callers }: WorkloadOptions): number {
  return random.below(Math.floor(n / callers)) * callers + caller;
}

function overwrites(options: WorkloadOptions): Workload {
  const { client, values } = options;
  let version = 0;
  return {
    operate(caller) {
      const index = randomIndexOf(caller, options);
      return client.write(index, values.valueAt(index, ++version), caller);
    },
  };
}

function batchOverwrites(options: WorkloadOptions): Workload {
  const { client, values } = options;
  let version = 0;
  return {
    keysPerCall: keysPerBatch,
    operate(caller) {
      const indexes = new Set<number>();
      while (indexes.size < keysPerBatch) indexes.add(randomIndexOf(caller, options));
      const entries = [...indexes].map((index) => ({
        index,
        value: values.valueAt(index, ++version),
      }));
      return client.writeMany(entries, caller);
    },
  };
}

/** Writes new keys in random order. An odd factor permutes the 32-bit integers, so none repeats. */
function inserts({ client, values, keys }: WorkloadOptions): Workload {
  return {
    operate(caller) {
      const index = keys.length;
      keys.push(`${Math.imul(index, 0x9e3779b1) >>> 0}`.padStart(keyBytes, "n"));
      return client.write(index, values.valueAt(index), caller);
    },
  };
}

function reads(options: WorkloadOptions): Workload {
  const { client, random, n } = options;
  return {
    operate: () => client.read(random.below(n)),
    onResult: (answer) => checkLength(answer, options),
  };
}

function batchReads(options: WorkloadOptions): Workload {
  const { client, random, n } = options;
  return {
    keysPerCall: keysPerBatch,
    async operate() {
      const indexes = Array.from({ length: keysPerBatch }, () => random.below(n));
      const answers = await client.readMany(indexes);
      for (let i = 0; i < keysPerBatch; i++) checkLength(answers[i], options);
    },
  };
}

function checkLength(answer: unknown, { client, values }: WorkloadOptions): void {
  const found = client.valueIn(answer)?.length ?? "no";
  if (found !== values.bytes)
    throw new Error(`read returned ${found} bytes, expected ${values.bytes}`);
}

/**
 * Each caller cycles through its own keys. Consecutive transactions share none, because a store may
 * release its locks after the reply.
 */
function transactions(options: WorkloadOptions, length: number): Workload | undefined {
  const { client, values, n, callers } = options;
  const { writeAtomically } = client;
  if (writeAtomically === undefined) return undefined;
  const keysPerCaller = Math.floor(n / callers);
  if (keysPerCaller < 2 * length) {
    const problem = `${callers} callers need ${2 * length * callers} keys`;
    throw new Error(`${problem} for transactions of ${length}, got ${n}; raise --n`);
  }
  const lastVersions = new Map<number, number>();
  const writesOf = new Array<number>(callers).fill(0);
  const nextEntry = (caller: number): StoreEntry => {
    const version = ++writesOf[caller]!;
    const index = (version % keysPerCaller) * callers + caller;
    lastVersions.set(index, version);
    return { index, value: values.valueAt(index, version) };
  };
  return {
    operate: (caller) => writeAtomically(Array.from({ length }, () => nextEntry(caller))),
    async verify() {
      await verifyVersions(lastVersions, options);
      // Other workloads overwrite these keys before this one runs again.
      lastVersions.clear();
      await client.afterTransactions?.();
    },
  };
}

async function verifyVersions(
  lastVersions: ReadonlyMap<number, number>,
  { client, values }: WorkloadOptions,
): Promise<void> {
  const unread = [...lastVersions.keys()].slice(0, verifiedKeysMax);
  while (unread.length > 0) {
    const indexes = unread.splice(0, keysPerBatch);
    const answers = await client.readMany(indexes);
    for (const [i, index] of indexes.entries()) {
      const found = Buffer.from(client.valueIn(answers[i]) ?? "");
      if (!found.equals(values.valueAt(index, lastVersions.get(index))))
        throw new Error(`key ${index} does not hold its last written value`);
    }
  }
}
