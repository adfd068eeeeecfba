/** The workloads of `bench scale-out`. All but putMany use the fixed keys of `bench cpu`. */
import type { Client } from "../../../src/index.ts";
import { ValuePool } from "../../lib/keys.ts";
import {
  consistentBucket,
  loadedKeyCount,
  putAll,
  randomKey,
  randomValue,
} from "../cpu/workloads.ts";
import { keysPerBatch } from "../plan.ts";

export interface Workload {
  readonly name: string;
  readonly keysPerCall: number;
  operate(client: Client): Promise<unknown>;
}

const values = new ValuePool(100);
let nextNewIndex = loadedKeyCount;

export const workloads: readonly Workload[] = [
  { name: "set", keysPerCall: 1, operate: (client) => client.set(randomKey(), randomValue()) },
  {
    name: "get",
    keysPerCall: 1,
    async operate(client) {
      if ((await client.get(randomKey())).value === undefined)
        throw new Error("a key was not found");
    },
  },
  {
    name: "consistent-set",
    keysPerCall: 1,
    operate: (client) => client.bucket(consistentBucket).set(randomKey(), randomValue()),
  },
  // This comes last, because the compactions that follow it would count towards other workloads.
  {
    name: "putMany",
    keysPerCall: keysPerBatch,
    operate: (client) =>
      putAll(
        client,
        Array.from({ length: keysPerBatch }, () => nextNewIndex++),
        values,
      ),
  },
];

/** The warm-up writes the keys of the consistent bucket. */
export async function prepareCluster(client: Client): Promise<void> {
  await client.createBucket(consistentBucket, { consistent: true });
  const length = 10 * keysPerBatch;
  for (let first = 0; first < loadedKeyCount; first += length)
    await putAll(
      client,
      Array.from({ length }, (_, i) => first + i),
      values,
    );
}
