/** The workloads of `bench bulk`. Each has one caller, checks what it reads, and removes the keys that it adds. */
import { setTimeout as sleep } from "node:timers/promises";
import type { BulkStore, Entry, Range } from "./stores.ts";

export interface WorkloadInput {
  readonly store: BulkStore;
  /** The number of keys that `load` writes. */
  readonly n: number;
  readonly seconds: number;
  /** Differs for each run of a workload. */
  readonly round: number;
}

interface Workload {
  readonly unit: "keys" | "calls";
  /** Set if a run takes all keys, so that it needs no warm-up. */
  readonly isLong?: true;
  /** Returns the rate per second, or undefined if the store lacks a call. */
  run(input: WorkloadInput): Promise<number | undefined>;
}

const keysPerBatch = 1_000;
const shortScanLength = 20;
const fieldCount = 1_000;
/** The keys that a queue still has after its deletes. */
const queueLength = 5_000;
const expiringKeysMax = 20_000;
const note = "v".repeat(57);
let writeCount = 0;

/** 100 bytes of JSON. Each value differs, because SQLite skips a write that changes nothing. */
const newValue = (): unknown => ({ name: "Ada", visits: 1e8 + ++writeCount, note });
const keyAt = (prefix: string, index: number): string =>
  `${prefix}/${String(index).padStart(12, "0")}`;
const keysOf = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, index) => keyAt(prefix, index));
const rangeOf = (prefix: string): Range => ({ gte: `${prefix}/`, lt: `${prefix}0` });
const withValues = (keys: readonly string[]): Entry[] => keys.map((key) => [key, newValue()]);
const randomBelow = (end: number): number => Math.floor(Math.random() * end);

/** In the order of a run. `count-all` precedes the keys with a TTL. */
export const workloads = {
  load: {
    unit: "keys",
    isLong: true,
    async run({ store, n }) {
      await store.clear();
      return once(n, () => load(store, n));
    },
  },
  scan: listing(async (store) => (await store.scan(rangeOf("key"))).length),
  keys: listing(async (store) => (await store.keys(rangeOf("key"))).length),
  count: listing((store) => store.count(rangeOf("key"))),
  "count-all": calls(async ({ store, n }) => expectCount(await store.count(), n)),
  "scan-20": calls(async ({ store, n }) => {
    const range = { ...rangeOf("key"), gte: keyAt("key", randomBelow(n - shortScanLength)) };
    expectCount((await store.scan(range, shortScanLength)).length, shortScanLength);
  }),
  getMany: batches(async ({ store, n }) => {
    const values = await store.getMany(distinctKeys(n, keysPerBatch));
    expectCount(values.filter((value) => value !== undefined).length, keysPerBatch);
  }),
  setMany: batches(({ store, n }) => store.setMany(withValues(distinctKeys(n, keysPerBatch)))),
  "atomic-3": transactions(3),
  "atomic-10": transactions(10),
  "atomic-100": transactions(100),
  patch: {
    unit: "calls",
    async run({ store, seconds }) {
      const { patch } = store;
      if (patch === undefined) return undefined;
      const fields = Array.from({ length: fieldCount }, (_, i) => [`field${i}`, i]);
      return withKey(store, Object.fromEntries(fields), (key) =>
        repeat(seconds, () => patch(key, { [`field${randomBelow(fieldCount)}`]: ++writeCount })),
      );
    },
  },
  "get-100k": largeGets(100_000),
  "set-100k": largeSets(100_000),
  "get-1m": largeGets(1_000_000),
  "set-1m": largeSets(1_000_000),
  "pop-short": queuePops(0.1),
  "pop-long": queuePops(1),
  "get-expired": { unit: "calls", isLong: true, run: getExpiredKeys },
  clear: {
    unit: "keys",
    isLong: true,
    async run({ store, n }) {
      await loadIfEmpty(store, n);
      const rate = await once(n, () => store.clear());
      expectCount(await store.count(), 0);
      return rate;
    },
  },
} satisfies Record<string, Workload>;

export type WorkloadName = keyof typeof workloads;

/** Does not test with `count`, which would warm the caches of only those stores that count by scanning. */
export async function loadIfEmpty(store: BulkStore, n: number): Promise<void> {
  if ((await store.get(keyAt("key", 0))) === undefined) await load(store, n);
}

/** Writes the keys in random order. */
function load(store: BulkStore, n: number): Promise<void> {
  const keys = keysOf("key", n);
  for (let i = n - 1; i > 0; i--) {
    const other = randomBelow(i + 1);
    [keys[i], keys[other]] = [keys[other]!, keys[i]!];
  }
  return inBatches(keys, (batch) => store.setMany(withValues(batch)));
}

function calls(call: (input: WorkloadInput) => unknown): Workload {
  return { unit: "calls", run: (input) => repeat(input.seconds, () => call(input)) };
}

function batches(call: (input: WorkloadInput) => unknown): Workload {
  return { unit: "keys", run: async (input) => keysPerBatch * (await calls(call).run(input))! };
}

/** `list` returns the number of keys that it found. */
function listing(list: (store: BulkStore) => number | Promise<number>): Workload {
  return {
    unit: "keys",
    run: async ({ store, n, seconds }) =>
      n * (await repeat(seconds, async () => expectCount(await list(store), n))),
  };
}

function transactions(length: number): Workload {
  return calls(({ store, n }) => store.setAtomically(withValues(distinctKeys(n, length))));
}

function largeGets(bytes: number): Workload {
  return {
    unit: "calls",
    run: ({ store, seconds }) =>
      withKey(store, "v".repeat(bytes), (key) =>
        repeat(seconds, async () => expectCount(String(await store.get(key)).length, bytes)),
      ),
  };
}

function largeSets(bytes: number): Workload {
  // SQLite writes only the pages that change.
  const values = ["a", "b"].map((letter) => letter.repeat(bytes));
  return {
    unit: "calls",
    run: ({ store, seconds }) =>
      withKey(store, "", (key) => repeat(seconds, (i) => store.set(key, values[i % 2]))),
  };
}

/** Takes the first key of a queue whose earlier keys, `share` times `n` of them, were just deleted. */
function queuePops(share: number): Workload {
  return {
    unit: "calls",
    isLong: true,
    async run({ store, n, seconds, round }) {
      const prefix = `queue-${round}`;
      const deletedCount = Math.floor(share * n);
      const keys = keysOf(prefix, deletedCount + queueLength);
      await inBatches(keys, (batch) => store.setMany(withValues(batch)));
      await inBatches(keys.splice(0, deletedCount), (batch) => store.deleteMany(batch));
      const pop = async (index: number): Promise<void> => {
        const [first] = await store.scan(rangeOf(prefix), 1);
        if (first?.[0] !== keys[index]) throw new Error(`a pop returned the key ${first?.[0]}`);
        await store.delete(keys[index]!);
      };
      // In a cluster, the first scan reads the tombstones, and removes their keys from the index.
      await store.scan(rangeOf(prefix), 1);
      const rate = await repeat(seconds, pop, queueLength);
      await inBatches(keys, (batch) => store.deleteMany(batch));
      return rate;
    },
  };
}

/** Reads no key twice. */
async function getExpiredKeys(input: WorkloadInput): Promise<number | undefined> {
  const { store, n, seconds, round } = input;
  const { setExpiring } = store;
  if (setExpiring === undefined) return undefined;
  const ttlMs = 1_000;
  const keys = keysOf(`expiring-${round}`, Math.min(n, expiringKeysMax));
  await inBatches(keys, (batch) => setExpiring(withValues(batch), ttlMs));
  await sleep(ttlMs + 10);
  const get = async (index: number): Promise<void> => {
    if ((await store.get(keys[index]!)) !== undefined) throw new Error("a key did not expire");
  };
  const rate = await repeat(seconds, get, keys.length);
  await inBatches(keys, (batch) => store.deleteMany(batch));
  return rate;
}

function distinctKeys(n: number, count: number): string[] {
  const indexes = new Set<number>();
  while (indexes.size < count) indexes.add(randomBelow(n));
  return Array.from(indexes, (index) => keyAt("key", index));
}

async function withKey<T>(
  store: BulkStore,
  value: unknown,
  use: (key: string) => Promise<T>,
): Promise<T> {
  await store.set("single", value);
  const result = await use("single");
  await store.delete("single");
  return result;
}

async function inBatches(
  keys: readonly string[],
  call: (batch: readonly string[]) => unknown,
): Promise<void> {
  for (let at = 0; at < keys.length; at += keysPerBatch)
    await call(keys.slice(at, at + keysPerBatch));
}

/** Returns calls per second. */
async function repeat(
  seconds: number,
  call: (index: number) => unknown,
  callsMax = Number.POSITIVE_INFINITY,
): Promise<number> {
  const startedAt = performance.now();
  let count = 0;
  do await call(count++);
  while (count < callsMax && performance.now() < startedAt + 1000 * seconds);
  return (1000 * count) / (performance.now() - startedAt);
}

/** Returns keys per second. */
export async function once(keyCount: number, call: () => unknown): Promise<number> {
  return keyCount * (await repeat(0, call));
}

function expectCount(count: number, expected: number): void {
  if (count !== expected) throw new Error(`a call returned ${count} items instead of ${expected}`);
}
