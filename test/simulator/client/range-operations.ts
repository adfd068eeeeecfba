/** The client's calls on ranges of keys: scans, `count`, `clear`, and the reads of an export and a backup. */
import type { ExportedEntry } from "../../../src/client/api.ts";
import { deadlineMsDefault } from "../../../src/core/base/limits.ts";
import type { Attempt } from "../model/attempt.ts";
import { type ModelBucket, type ModelKey, numbersIn, type Observation } from "../model/history.ts";
import type { Caller } from "./caller.ts";
import { type Operation, observeFound } from "./key-operations.ts";

interface Range {
  readonly prefix?: string;
  readonly gte?: string;
  readonly reverse?: boolean;
  readonly limit?: number;
}

/** What a listing returned for each key, in its order. */
export type Listed = ReadonlyMap<string, Observation>;

const utf8 = { keyEncoding: "utf8" } as const;

function pickRange(caller: Caller): Range {
  const bound = `k${caller.random.below(10)}`;
  const limit = 1 + caller.random.below(8);
  const ordered: Range[] = [
    { gte: bound, limit },
    { reverse: true, limit },
  ];
  return caller.pick<Range>([{}, {}, { prefix: bound }, ...ordered])!;
}

function isInRange(name: string, { prefix = "", gte = "" }: Range): boolean {
  return name.startsWith(prefix) && name >= gte;
}

/** Collects a listing. A key that is listed twice is an error. */
async function collect<T>(
  items: AsyncIterable<T>,
  observe: (item: T) => [string, Observation],
): Promise<Listed> {
  const listed = new Map<string, Observation>();
  for await (const item of items) {
    const [name, observation] = observe(item);
    if (listed.has(name)) throw new Error(`a listing returned ${name} twice`);
    listed.set(name, observation);
  }
  return listed;
}

/** Runs a listing in key order, and records a read of each key that it covered. */
export async function list(
  { model }: Caller,
  attempt: Attempt,
  bucket: ModelBucket,
  range: Range,
  perform: () => Promise<Listed>,
): Promise<void> {
  const { result, start, end } = await model.holding([bucket], () =>
    model.attempt(
      { ...attempt, bucket, subject: `${attempt.operation} of ${bucket.name}` },
      perform,
    ),
  );
  if (result === undefined) return;
  const names = [...result.keys()];
  const sorted = names.filter((name) => isInRange(name, range)).sort();
  if (range.reverse) sorted.reverse();
  if (`${sorted.slice(0, range.limit)}` !== `${names}`)
    model.violations.push(`${attempt.operation} of ${JSON.stringify(range)} returned [${names}]`);
  const last = names.length === range.limit ? names.at(-1) : undefined;
  const isCovered = ({ name }: ModelKey): boolean =>
    isInRange(name, range) && (last === undefined || (range.reverse ? name >= last : name <= last));
  for (const key of bucket.keys.filter(isCovered)) {
    const observation = result.get(key.name) ?? { values: [] };
    model.record(key, attempt, { kind: "list", start, end, outcome: "ok", ...observation });
  }
}

/** Runs a call that deletes a range, and records it for each key of the range. */
export async function clear(
  { model }: Caller,
  attempt: Attempt,
  bucket: ModelBucket,
  range: Range,
  perform: () => Promise<unknown>,
): Promise<void> {
  const { start, end, outcome } = await model.holding([bucket], () =>
    model.attempt(
      { ...attempt, bucket, subject: `${attempt.operation} of ${bucket.name}` },
      perform,
    ),
  );
  for (const key of bucket.keys.filter(({ name }) => isInRange(name, range)))
    model.record(key, attempt, { kind: "clear", start, end, outcome });
}

export function scan(caller: Caller, name: string, bucket: ModelBucket, range: Range) {
  const attempt = caller.newAttempt(name, "read");
  const options = { ...range, ...utf8, timeoutMs: attempt.timeoutMs };
  return list(caller, attempt, bucket, range, () =>
    collect(caller.handleOf(bucket).scan(options), ([key, found]) => [
      key,
      { values: observeFound(bucket, found).values },
    ]),
  );
}

/** Runs a count, and records it with the keys of its range. */
async function count(caller: Caller, operation: string, bucket: ModelBucket): Promise<void> {
  const { model } = caller;
  // Each key of the model starts with `k`. The check could not account for any other key.
  const { reverse: _, ...range } = { prefix: "k", ...pickRange(caller) };
  const attempt = caller.newAttempt(operation, "read");
  const { result, start, end } = await model.holding([bucket], () =>
    model.attempt({ ...attempt, bucket, subject: `${operation} of ${bucket.name}` }, () =>
      caller.handleOf(bucket).count({ ...range, timeoutMs: attempt.timeoutMs }),
    ),
  );
  if (result === undefined) return;
  const keysOf = (one: ModelBucket) => one.keys.filter(({ name }) => isInRange(name, range));
  const keys = keysOf(bucket);
  const withDropped = model.buckets.filter(({ name }) => name === bucket.name).flatMap(keysOf);
  const survivorsMax = new Set(withDropped.map(({ name }) => name)).size - keys.length;
  const { timeoutMs = deadlineMsDefault } = attempt;
  const call = { operation, timeoutMs, start, end, isFinal: model.isFinal };
  const listing = { ...call, kind: "list", outcome: "ok" } as const;
  bucket.counts.push({ listing, count: result, limit: range.limit, keys, survivorsMax });
}

function observeExported({ kind }: ModelBucket, entry: ExportedEntry): [string, Observation] {
  const values = entry.siblings.map(({ value }) => value);
  return [
    Buffer.from(entry.key).toString(),
    { values: numbersIn(kind === "lww" ? values.slice(-1) : values) },
  ];
}

export const rangeOperations: Record<string, Operation> = {
  scan: (caller, name) => {
    const bucket = caller.pickBucket();
    return bucket && scan(caller, name, bucket, pickRange(caller));
  },

  keys: (caller, name) => {
    const [bucket, range] = [caller.pickBucket(), pickRange(caller)];
    if (bucket === undefined) return undefined;
    const attempt = caller.newAttempt(name, "read");
    const options = { ...range, ...utf8, timeoutMs: attempt.timeoutMs };
    return list(caller, attempt, bucket, range, () =>
      collect(caller.handleOf(bucket).keys(options), (key) => [key, { isListed: true }]),
    );
  },

  count: (caller, name) => {
    const bucket = caller.pickBucket();
    return bucket && count(caller, name, bucket);
  },

  clear: (caller, name) => {
    const bucket = caller.pickBucket();
    if (bucket === undefined) return undefined;
    const attempt = caller.newAttempt(name, "delete");
    // A prefix often matches no key that has a value, and a sole member then deletes no page.
    const isWhole = caller.chance(caller.network.cluster.ids.length === 1 ? 60 : 20);
    const range = isWhole ? {} : { prefix: `k${caller.random.below(10)}` };
    return clear(caller, attempt, bucket, range, () =>
      caller.handleOf(bucket).clear({ ...range, timeoutMs: attempt.timeoutMs }),
    );
  },

  export: (caller, name) => {
    const bucket = caller.pickBucket();
    if (bucket === undefined) return undefined;
    const attempt = caller.newAttempt(name, "read");
    const options = { bucket: bucket.name, timeoutMs: attempt.timeoutMs };
    return list(caller, attempt, bucket, {}, () =>
      collect(caller.client.exportEntries(options), (entry) => observeExported(bucket, entry)),
    );
  },

  /** Reads every owner, so it may fail while one is down or rebuilding. */
  backup: (caller, name) => {
    const attempt = caller.newAttempt(name, "admin");
    const snapshot = caller.chance(50) && { onUnavailable: () => {} };
    const options = { allBuckets: true, allOwners: true, snapshot, timeoutMs: attempt.timeoutMs };
    const buckets = caller.model.openBuckets;
    if (buckets.length === 0) return undefined;
    const read = async (): Promise<ExportedEntry[]> => {
      const entries: ExportedEntry[] = [];
      for await (const entry of caller.client.exportEntries(options)) entries.push(entry);
      return entries;
    };
    const all = read();
    const listedIn = async (bucket: ModelBucket): Promise<Listed> => {
      const entries = (await all).filter((entry) => entry.bucket === bucket.name);
      const observed = entries.map((entry) => observeExported(bucket, entry));
      return new Map(observed.sort(([a], [b]) => (a < b ? -1 : 1)));
    };
    return Promise.all(buckets.map((one) => list(caller, attempt, one, {}, () => listedIn(one))));
  },
};
