/** The process that runs one store of `bench open`. */
import { childTask, serveCalls } from "../lib/child-calls.ts";
import { type LocalStore, storeKinds } from "./stores.ts";

export interface StoreTask {
  readonly name: string;
  readonly path: string;
  readonly baselineUrl: string | undefined;
}

export interface Figure {
  readonly value: number;
  readonly syncsPerCall?: number | undefined;
}

export type StoreCalls = typeof calls;
export type Workload = keyof typeof workloads;

const keyCount = 20_000;
const keysPerFillWrite = 100;
const scanLength = 20;
const note = "v".repeat(57);
/** A prime, so that multiples of it reach each key once, out of order. */
const stride = 7_919;

const task = childTask<StoreTask>();
const keys = Array.from({ length: keyCount }, (_, i) => `key${String(i).padStart(8, "0")}`);
const anyKey = (): string => keys[Math.floor(Math.random() * (keyCount - scanLength))]!;
let store: LocalStore;
let writeCount = 0;
/** 100 bytes of JSON. Each value differs, because SQLite skips a write that changes nothing. */
const newValue = () => ({ name: "Ada", visits: 1e8 + ++writeCount, note });

const workloads = {
  get: () => checkedGet(anyKey()),
  set: () => store.set(anyKey(), newValue()),
  atomic: () => store.setAtomically([anyKey(), anyKey(), anyKey()], newValue()),
  async scan() {
    const { length } = await store.scan(anyKey(), scanLength);
    if (length !== scanLength) throw new Error(`a scan returned ${length} of ${scanLength} values`);
  },
};

const calls = {
  async open() {
    const kind = storeKinds(task.baselineUrl).find(({ name }) => name === task.name)!;
    store = await kind.open(task.path);
  },

  async fill() {
    for (let i = 0; i < keyCount; i += keysPerFillWrite)
      await store.setAtomically(keys.slice(i, i + keysPerFillWrite), newValue());
  },

  run(load: { workload: Workload; callers: number; seconds: number }) {
    return measure(load.callers, load.seconds, Number.POSITIVE_INFINITY, workloads[load.workload]);
  },

  /** Reads no key twice. */
  readEachKey(seconds: number) {
    return measure(1, seconds, keyCount, (i) => checkedGet(keys[(i * stride) % keyCount]!));
  },

  async close() {
    await store.close();
  },
};

async function checkedGet(key: string): Promise<void> {
  const found = (await store.get(key)) as { note: string } | undefined;
  if (found?.note !== note) throw new Error(`the value of ${key} is missing or wrong`);
}

/** Returns calls per second. */
async function measure(
  callers: number,
  seconds: number,
  callsMax: number,
  call: (index: number) => unknown,
): Promise<Figure> {
  const syncsBefore = (await store.countSyncs?.()) ?? 0;
  const startedAt = performance.now();
  let count = 0;
  const runCaller = async (): Promise<void> => {
    while (count < callsMax && performance.now() < startedAt + 1000 * seconds) await call(count++);
  };
  await Promise.all(Array.from({ length: callers }, runCaller));
  const rate = (1000 * count) / (performance.now() - startedAt);
  const syncs = await store.countSyncs?.();
  const syncsPerCall = syncs === undefined ? undefined : (syncs - syncsBefore) / count;
  return { value: rate, syncsPerCall };
}

serveCalls(calls);
