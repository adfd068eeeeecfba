/** Checks that the update workloads detect a store that gives wrong results. */
import { expect, test } from "vitest";
import type { UpdateWorkload } from "../../bench/cluster/plan.ts";
import type { StoreUpdates } from "../../bench/cluster/store.ts";
import { createUpdateWorkload } from "../../bench/cluster/update-workloads.ts";
import { ValuePool, Xorshift32 } from "../../bench/lib/keys.ts";

function memoryStore() {
  const entries = new Map<number, { value: Buffer; version: string }>();
  let writes = 0;
  let balance = 0;
  const set = (index: number, value: Buffer) => {
    entries.set(index, { value: Buffer.from(value), version: `${++writes}` });
    return `${writes}`;
  };
  const entryAt = (index: number) => entries.get(index) ?? { value: undefined, version: "0" };
  return {
    set,
    readVersioned: async (indexes) => indexes.map(entryAt),
    compareAndSet: async (index, value, version) =>
      entryAt(index).version === version ? set(index, value) : undefined,
    increment: async () => ++writes,
    setAtomically: async (written) => written.map(({ index, value }) => set(index, value)),
    transfer: async (amount) => {
      balance += amount;
      return [-balance, balance];
    },
  } satisfies StoreUpdates;
}

async function runAndVerify(workload: UpdateWorkload, updates: StoreUpdates): Promise<void> {
  const options = { updates, values: new ValuePool(20), random: new Xorshift32(1) };
  const { run, verify } = await createUpdateWorkload(workload, { ...options, n: 8, callers: 2 });
  let operations = 0;
  while (operations === 0) operations = (await run(0.002)).operations;
  await verify?.();
}

test.each(["set", "cas", "increment", "atomic-2", "atomic-hot"] as const)(
  "%s accepts a correct store",
  async (workload) => {
    await expect(runAndVerify(workload, memoryStore())).resolves.toBeUndefined();
  },
);

test("set detects lost writes", async () => {
  const store = { ...memoryStore(), set: () => undefined };
  await expect(runAndVerify("set", store)).rejects.toThrow("last written value");
});

test("cas detects an ignored condition", async () => {
  const store = memoryStore();
  store.compareAndSet = async (index, value) => store.set(index, value);
  await expect(runAndVerify("cas", store)).rejects.toThrow("stale version was accepted");
});

test("increment detects a repeated total", async () => {
  const store = { ...memoryStore(), increment: async () => 1 };
  await expect(runAndVerify("increment", store)).rejects.toThrow("skipped or repeated 2");
});

test("atomic-2 detects half a transaction", async () => {
  const store = memoryStore();
  store.setAtomically = async ([first]) => [store.set(first!.index, first!.value)];
  await expect(runAndVerify("atomic-2", store)).rejects.toThrow("last written value");
});

test("atomic-10 refuses a data set that is too small for its callers", async () => {
  await expect(runAndVerify("atomic-10", memoryStore())).rejects.toThrow("need 40 keys");
});

test("atomic-hot detects a lost transfer", async () => {
  const store = memoryStore();
  const { transfer } = store;
  let calls = 0;
  store.transfer = (amount) => transfer(++calls === 2 ? 0 : amount);
  await expect(runAndVerify("atomic-hot", store)).rejects.toThrow("the balance is");
});
