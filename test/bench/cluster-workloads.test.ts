/** Checks that the workloads of `bench cluster speed` detect a store that gives wrong results. */
import { expect, test } from "vitest";
import type { StoreClient } from "../../bench/cluster/store.ts";
import { type WorkloadName, workloads } from "../../bench/cluster/workloads.ts";
import { ValuePool, Xorshift32 } from "../../bench/lib/keys.ts";

const values = new ValuePool(20);

function memoryStore(): StoreClient {
  const entries = new Map<number, Buffer>();
  const read = (index: number) => entries.get(index) ?? values.valueAt(index);
  const writeMany = async (written) => written.map(({ index, value }) => entries.set(index, value));
  return {
    write: (index, value) => entries.set(index, value),
    read,
    writeMany,
    readMany: async (indexes) => indexes.map(read),
    writeAtomically: writeMany,
    valueIn: (answer) => answer as Buffer | undefined,
  };
}

async function runAndVerify(name: WorkloadName, changes: Partial<StoreClient>, n = 400) {
  const client = { ...memoryStore(), ...changes };
  const options = { client, values, random: new Xorshift32(1), keys: [], n, callers: 2 };
  const { operate, onResult, verify } = workloads[name](options)!;
  for (const caller of [0, 1, 0, 1]) {
    const answer = await operate(caller);
    onResult?.(answer);
  }
  await verify?.();
}

test.each(Object.keys(workloads))("%s accepts a correct store", async (name) => {
  await expect(runAndVerify(name, {})).resolves.toBeUndefined();
});

test.each(["read", "getMany"] as const)("%s detects a missing key", async (name) => {
  await expect(runAndVerify(name, { valueIn: () => undefined })).rejects.toThrow("no bytes");
});

test("atomic-2 detects half a transaction", async () => {
  const store = memoryStore();
  const writeAtomically = (entries) => store.writeMany(entries.slice(1), 0);
  await expect(runAndVerify("atomic-2", { ...store, writeAtomically })).rejects.toThrow(
    "last written value",
  );
});

test("atomic-10 refuses a data set that is too small for its callers", async () => {
  await expect(runAndVerify("atomic-10", {}, 8)).rejects.toThrow("need 40 keys");
});
