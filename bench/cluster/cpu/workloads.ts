/** The workloads of `bench cpu`. All but put and putMany use a fixed set of keys. */

import type { Client } from "../../../src/index.ts";
import type { EverwriteBuild } from "../../lib/builds.ts";
import { keyAt, ValuePool, Xorshift32 } from "../../lib/keys.ts";
import type { HttpConnection } from "../../servers/http-connection.ts";
import type { RedisConnection } from "../../servers/redis-connection.ts";
import { batchCallers, keysPerBatch } from "../load-generator.ts";

export interface CpuTarget {
  readonly build: EverwriteBuild;
  readonly client: Client;
  readonly endpoints: readonly string[];
  readonly pids: readonly number[];
  /** Holds the nodes' data directories. */
  readonly directory: string;
  /** `redisCallers` connections to the first node, and then as many to the last. */
  readonly redis: readonly RedisConnection[];
  /** These open further connections, which close with the cluster. HTTP goes to the first node. */
  openClient(): Promise<Client>;
  openHttp(): HttpConnection;
  /** Returns a key index that the cluster has not seen. */
  nextNewIndex(): number;
}

export interface CpuWorkload {
  readonly name: string;
  readonly callers: number;
  readonly keysPerCall: number;
  /** Also reports the replicated writes of consistent keys. */
  readonly countsWrites?: true;
  operate(target: CpuTarget, caller: number): Promise<unknown>;
  /** Runs once, before the warm-up. */
  prepare?(target: CpuTarget): Promise<void>;
  /** Runs before each round. The function that it returns runs after the round. */
  beginRound?(target: CpuTarget): Promise<(() => Promise<void>) | undefined>;
}

export const loadedKeyCount = 10_000;
export const redisCallers = 64;
export const consistentBucket = "consistent";
export const valueBytes = 100;
const smallValues = new ValuePool(valueBytes);
export const redisValue = "v".repeat(100);
const random = new Xorshift32(5);
export const randomKey = (): Buffer => keyAt(random.below(loadedKeyCount));
export const randomValue = (): Buffer => smallValues.valueAt(random.below(loadedKeyCount), 0);
const redisKey = (index: number): string => `key:${index}`;
export const randomRedisKey = (): string => redisKey(random.below(loadedKeyCount));

export const cpuWorkloads: readonly CpuWorkload[] = [
  {
    name: "getMany",
    callers: batchCallers,
    keysPerCall: keysPerBatch,
    async operate({ client }) {
      const results = await client.getMany(Array.from({ length: keysPerBatch }, randomKey));
      if (results.some(({ value }) => value === undefined)) throw new Error("a key was not found");
    },
  },
  ...[1, 64].map((callers) => single("get", callers, ({ client }) => client.get(randomKey()))),
  ...[1, 64].map((callers) =>
    single("set", callers, ({ client }) => client.set(randomKey(), randomValue())),
  ),
  ...[1, 64, 800].map((callers) =>
    single("consistent-set", callers, ({ client }) =>
      client.bucket(consistentBucket).set(randomKey(), randomValue()),
    ),
  ),
  single("increment", 64, ({ client }) =>
    client.increment(`count:${random.below(loadedKeyCount)}`),
  ),
  single("patch", 64, ({ client }) =>
    client.patch(`object:${random.below(loadedKeyCount)}`, { [`f${random.below(8)}`]: redisValue }),
  ),
  // Of three nodes, the first leads every key, and the last forwards every command.
  ...["", "-forwarded"].flatMap((suffix, node) => [
    single(`redis-set${suffix}`, redisCallers, ({ redis }, caller) =>
      redis[node * redisCallers + caller]!.run(["SET", randomRedisKey(), redisValue]),
    ),
    single(`redis-get${suffix}`, redisCallers, async ({ redis }, caller) => {
      const [, value] = await redis[node * redisCallers + caller]!.run(["GET", randomRedisKey()]);
      if (value !== redisValue) throw new Error("GET returned another value");
    }),
  ]),
];

/** These run last: the faster build stores more keys, whose compactions would count towards later rows. */
export const growingWorkloads: readonly CpuWorkload[] = [
  single("put", 64, ({ client, nextNewIndex }) => client.put(keyAt(nextNewIndex()), randomValue())),
  putMany("putMany-100", smallValues),
  putMany("putMany-1000", new ValuePool(1000)),
];

/** Writes the fixed keys to each bucket. */
export async function loadKeys({ client, redis }: CpuTarget): Promise<void> {
  await client.createBucket(consistentBucket, { consistent: true });
  for (let first = 0; first < loadedKeyCount; first += keysPerBatch) {
    const indexes = Array.from({ length: keysPerBatch }, (_, i) => first + i);
    await putAll(client, indexes, smallValues);
    await putAll(client.bucket(consistentBucket), indexes, smallValues);
    await redis[0]!.run(...indexes.map((index) => ["SET", redisKey(index), redisValue]));
  }
}

function single(name: string, callers: number, operate: CpuWorkload["operate"]): CpuWorkload {
  return { name: `${name}-${callers}`, callers, keysPerCall: 1, operate };
}

function putMany(name: string, values: ValuePool): CpuWorkload {
  const operate = ({ client, nextNewIndex }: CpuTarget) =>
    putAll(client, Array.from({ length: keysPerBatch }, nextNewIndex), values);
  return { name, callers: batchCallers, keysPerCall: keysPerBatch, operate };
}

export async function putAll(
  bucket: Pick<Client, "putMany">,
  indexes: number[],
  values: ValuePool,
) {
  const entries = indexes.map((index) => [keyAt(index), values.valueAt(index, 0)] as const);
  for (const result of await bucket.putMany(entries)) if (!result.ok) throw result.error;
}
