/** The workloads of `bench cpu` that use several keys at once. Their figures are per call. */
import type { AtomicOperation } from "../../../src/index.ts";
import { keyAt, Xorshift32 } from "../../lib/keys.ts";
import {
  type CpuWorkload,
  redisCallers as callers,
  consistentBucket,
  loadedKeyCount,
  randomKey,
  randomRedisKey,
  randomValue,
  redisValue,
} from "./workloads.ts";

const random = new Xorshift32(7);
/** On a slow machine, transactions on a busy key can queue for longer than the default timeout. */
const timeoutMs = 60_000;
const keysPerCaller = Math.floor(loadedKeyCount / callers);
const cursors = new Array<number>(callers).fill(0);

export const transactionWorkloads: readonly CpuWorkload[] = [
  ...[2, 20].map((count) => atomic(`atomic-${count}-accounts`, () => transferAmong(count))),
  atomic("atomic-read-10", () => times(10, () => ({ type: "get", key: randomKey() }))),
  atomic("atomic-disjoint", (caller) =>
    times(2, () => ({ type: "set", key: keyAt(nextIndexOf(caller)), value: randomValue() })),
  ),
  workload("redis-mget-10", async ({ redis }, caller) => {
    const lines = await redis[caller]!.run(["MGET", ...times(10, randomRedisKey)]);
    if (lines.at(-1) !== redisValue) throw new Error("MGET returned another value");
  }),
  // Three SETs, and one DEL of their keys.
  workload("redis-set-del-3", async ({ redis }, caller) => {
    const keys = times(3, () => `deleted:${nextIndexOf(caller)}`);
    await redis[caller]!.run(...keys.map((key) => ["SET", key, redisValue]));
    const [reply] = await redis[caller]!.run(["DEL", ...keys]);
    if (reply !== ":3") throw new Error(`DEL of 3 keys returned ${reply}`);
  }),
  pipeline("set", (key) => [["SET", key(), redisValue]]),
  pipeline("mset", (key) => [["MSET", key(), redisValue, key(), redisValue]]),
  pipeline("mget", () => [["MGET", ...times(10, randomRedisKey)]]),
  pipeline("multi", (key) => [["MULTI"], ["SET", key(), redisValue], ["EXEC"]]),
  pipeline("script", (key) => [
    ["EVAL", "return redis.call('set', KEYS[1], ARGV[1])", 1, key(), redisValue],
  ]),
];

/** One connection sends the commands 64 times before it waits for the replies. */
function pipeline(
  name: string,
  commandsOf: (key: () => string) => (string | number)[][],
): CpuWorkload {
  const depth = 64;
  const operate: CpuWorkload["operate"] = ({ redis }) =>
    redis[0]!.run(...times(depth, () => commandsOf(randomRedisKey)).flat());
  return { ...workload(`redis-pipeline-${name}`, operate), callers: 1, keysPerCall: depth };
}

function workload(name: string, operate: CpuWorkload["operate"]): CpuWorkload {
  return { name, callers, keysPerCall: 1, countsWrites: true, operate };
}

function atomic(
  name: string,
  operationsOf: (caller: number) => AtomicOperation<Buffer>[],
): CpuWorkload {
  return workload(name, ({ client }, caller) =>
    client.bucket(consistentBucket).atomic(operationsOf(caller), { timeoutMs }),
  );
}

function transferAmong(accounts: number): AtomicOperation<Buffer>[] {
  const from = random.below(accounts);
  const to = (from + 1 + random.below(accounts - 1)) % accounts;
  return [
    { type: "increment", key: `account:${from}`, by: -1 },
    { type: "increment", key: `account:${to}`, by: 1 },
  ];
}

/** Each caller cycles through its own keys, because locks are released after the reply. */
function nextIndexOf(caller: number): number {
  return (++cursors[caller]! % keysPerCaller) * callers + caller;
}

function times<T>(length: number, create: () => T): T[] {
  return Array.from({ length }, create);
}
