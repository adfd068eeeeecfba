/** Generates commands on a few keys, so that each meets the values that the others have written. */
import { toBytes } from "../../src/model/base/binary.ts";
import { encodeValue } from "../../src/model/base/collections.ts";
import { keyOf } from "../../src/model/base/key.ts";
import type { Argv, RedisUpdate } from "../../src/model/updates/redis-update.ts";
import type { Condition, Update } from "../../src/model/updates/update.ts";
import { atomicCommand, type Command } from "../../src/protocol/commands.ts";
import { keyCommands, keylessCommands } from "../../src/redis/commands/table.ts";
import { mutate } from "../support/fuzz.ts";
import { pick } from "../support/random.ts";
import { mutateText } from "./text-mutator.ts";
import { anyOf } from "./value-mutator.ts";

type Random = () => number;

export const bucketSettings = [
  { name: "locks", consistent: true },
  { name: "counts", resolver: "counter" },
  { name: "latest", resolver: "lww", ttlMs: 5_000 },
];
const buckets = ["", "locks", "locks", "counts", "latest"];
const deadlineMs = 1_000;

const plainValues = [
  "",
  "7",
  "1.5",
  "9007199254740991",
  "-9223372036854775808",
  "text",
  '{"type":"pn-counter","up":{"initial":8,"a":9007199254740991},"down":{"a":2}}',
];
const collections = (["list", "set", "hash", "zset"] as const).map((type) =>
  encodeValue({ type, items: ["a", "1", "b", "2"] }),
);

/** A client can store any bytes, including a malformed counter or Redis collection. */
export function randomValue(random: Random): Uint8Array {
  const text = anyOf(random, random() < 0.5 ? plainValues : collections);
  if (random() < 0.7) return toBytes(text);
  return random() < 0.5
    ? mutate(random, toBytes(text))
    : Buffer.from(mutateText(random, [text]), "latin1");
}

/** `now` is the client's wall-clock time. */
export function randomDataCommand(random: Random, now: number): Command {
  const maybe = <T>(value: T): T | undefined => (random() < 0.3 ? value : undefined);
  const bucket = anyOf(random, buckets);
  const anyKey = () => keyOf(bucket, toBytes(anyOf(random, ["a", "a", "b", "c"])));
  const key = anyKey();
  const operation = { at: now, nonce: pick(random, 2 ** 32), retried: random() < 0.1 };
  const common = { key, r: maybe(2), strict: random() < 0.2, trace: random() < 0.2, deadlineMs };
  const write = { ...common, operation, w: maybe(2), clientClock: maybe(1_000) };
  const listing = {
    bucket,
    limit: 2,
    keysOnly: random() < 0.5,
    wantsContexts: maybe(true),
    countOnly: maybe(true),
    deadlineMs,
  };
  const expiry = { ttlMs: maybe(500), expiresAt: maybe(now + 500) };
  const value = randomValue(random);
  const condition = maybe(
    anyOf<Condition>(random, [
      { kind: "absent" },
      { kind: "present" },
      { kind: "version", versions: ["1"] },
      { kind: "unchanged", digest: "0" },
    ]),
  );
  const updates = [
    { kind: "set", value, condition, ...expiry },
    { kind: "delete", condition },
    {
      kind: "increment",
      by: anyOf(random, [1, -1, 2 ** 53 - 1]),
      initialTtlMs: maybe(500),
      ...expiry,
    },
  ] as const;
  const operations = Array.from({ length: 1 + pick(random, 3) }, () => ({
    key: anyKey(),
    update: anyOf(random, [...updates, undefined]),
    condition,
  }));
  const put = {
    writtenAt: maybe(now),
    readFirst: maybe({ r: 2 }),
    olderSiblings: maybe([{ value, expiresAt: 0 }]),
  };
  const poll = {
    node: 1 + pick(random, 3),
    watch: "0".repeat(16),
    epoch: 1,
    position: maybe({ log: "0".repeat(16), offset: 0 }),
    wantsStates: maybe(true),
  };
  const mode = anyOf(random, ["now", "wait", "end"] as const);
  const range = { gte: key.bytes, lt: maybe(anyKey().bytes) };
  return anyOf<Command>(random, [
    {
      kind: "get",
      ...common,
      atOwner: maybe(true),
      reservation: maybe({ id: 1, durationMs: anyOf(random, [0, 50, 2 ** 40]), ageMs: 0 }),
      watchDc: maybe("dc1"),
      watermark: maybe("wanted"),
    },
    { kind: "put", ...write, ...expiry, ...put, context: undefined, value },
    { kind: "put", ...write, ...expiry, ...put, context: undefined, value: maybe(value) },
    { kind: "update", ...write, update: anyOf(random, updates) },
    {
      kind: "update",
      ...write,
      update: anyOf<Update>(random, [updates[2], { kind: "expire", ttlMs: 500 }]),
    },
    { kind: "update", ...write, update: randomRedisUpdate(random) },
    atomicCommand(operations, operation, deadlineMs),
    {
      kind: "scan",
      ...listing,
      partition: pick(random, 2),
      after: maybe(key),
      prefix: toBytes(""),
    },
    {
      kind: "range",
      ...listing,
      range,
      reverse: random() < 0.5,
      watchDc: maybe("dc1"),
      snapshot: maybe({
        time: 1,
        sources: [{ node: 1, handle: 1, partitions: [0, 1] }],
        quorums: [1, 1],
      }),
    },
    {
      kind: "changes",
      ...poll,
      mode,
      bucket,
      prefix: maybe(key.bytes),
      keys: [key.bytes],
      deadlineMs,
    },
  ]);
}

const redisCommands = [...keyCommands, ...keylessCommands];
const redisArguments = [
  ["a", "b", "0", "1", "2", "-1"],
  [
    "a",
    "b",
    "1",
    "",
    "*",
    "[",
    "\\",
    "(1",
    "[a",
    "-",
    "+",
    "\xff",
    "return redis.call(ARGV[1], KEYS[1])",
  ],
  "1.5 -0 inf -inf nan 1e308 1e4000 0x10 4294967296 281474976710656 9007199254740993 9223372036854775807 -9223372036854775808".split(
    " ",
  ),
  `nx xx gt lt ch incr get ex px exat pxat keepttl persist left right before after rank count maxlen
    min max limit rev byscore bylex withscores withvalues weights aggregate match by alpha store db`.split(
    /\s+/,
  ),
];

export function randomRedisUpdate(random: Random): RedisUpdate {
  const randomArgv = (): Argv => {
    if (random() < 0.02) return [];
    const [name, { arity }] = anyOf(random, redisCommands);
    const length = arity < 0 ? pick(random, 4) - arity : arity;
    return Array.from({ length }, (_, i) =>
      i === 0
        ? name
        : i === 1 && random() < 0.8
          ? "a"
          : anyOf(random, anyOf(random, redisArguments)),
    );
  };
  const transactions = Array.from({ length: pick(random, 3) }, () => ({
    commands: Array.from({ length: pick(random, 5) }, randomArgv),
    revision: random() < 0.1 ? "" : undefined,
  }));
  const resp = random() < 0.5 ? 2 : 3;
  return { kind: "redis", transactions, resp, isReadOnly: random() < 0.1, prefixes: [""] };
}

/** The commands that a client can pass to the core, with valid arguments. */
const adminSamples: readonly (readonly [names: string, valid: object])[] = [
  ["ring sizes hints transfers cleanup abort scrub-progress", {}],
  ["status activity", { epoch: 5, differing: [0], withUsage: true, lastMs: 10, withEvents: true }],
  ["locate versions", { bucket: "locks", key: "61" }],
  ["snapshot-open snapshot-coverage scanned-buckets", { bucket: "locks" }],
  ["snapshot-renew snapshot-close", { id: 1 }],
  [
    "scan-buckets",
    {
      partition: 0,
      limit: 2,
      prefix: "61",
      after: { bucket: "", key: "61" },
      namesOnly: true,
      allOwners: true,
    },
  ],
  ["repair transfer-rate scrub", { partitions: [0], bytesPerSecond: 1_000, acceptLoss: true }],
  ["storage compact checkpoint", { name: "monday", node: 2 }],
  [
    "plan",
    {
      changes: [
        { kind: "weight", node: 2, weight: 2 },
        { kind: "leave", node: 3 },
      ],
    },
  ],
  ["leave remove weight weight", { node: 2, weight: 2, stage: true }],
  ["commit", { plan: "0123" }],
  ["ring-force", { lost: [3], dryRun: true }],
  ["bucket-list", { withData: true, withUsage: true, only: ["locks"], usageOnly: ["locks"] }],
  [
    "bucket-create bucket-set bucket-drop",
    { name: "carts", r: 2, w: 2, resolver: "union", ttlMs: 1 },
  ],
  [
    "bucket-create bucket-set bucket-drop",
    { name: "locks", consistent: true, home: "dc1", ttlMs: 1 },
  ],
];
const jsonValues = [
  ...'null true false 0 1 3 4 -1 0.5 1e-320 100 4294967296 9007199254740991 1e300 1e999 "" "1" "\\ud800" "__proto__" [] {} [null]'.split(
    " ",
  ),
  // Converting these to a string throws.
  '{"toString":0}',
  '[{"toString":0}]',
  "[".repeat(20_000) + "]".repeat(20_000),
  `"${"61".repeat(40_000)}"`,
];

export function randomAdminCommand(random: Random): Command {
  const [names, valid] = anyOf(random, adminSamples);
  const name = anyOf(random, names.split(" "));
  const toJson = (value: unknown): string => {
    if (value !== valid && random() < 0.25) return anyOf(random, jsonValues);
    if (Array.isArray(value)) return `[${value.map(toJson)}]`;
    if (typeof value !== "object" || value === null) return JSON.stringify(value);
    const fields = Object.entries(value).filter(() => random() < 0.9);
    return `{${fields.map(([field, each]) => `"${field}":${toJson(each)}`)}}`;
  };
  return { kind: "admin", name, arguments: toJson(valid), deadlineMs };
}
