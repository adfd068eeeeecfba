/**
 * Imports entries into a cluster with bounded concurrency. Unless --blind is set, each entry
 * replaces the existing values. Puts to the same key run in order, and puts that start together
 * share one request per node.
 */

import type { Client } from "../../src/client/api.ts";
import { checkBucket } from "../../src/client/convert/input.ts";
import { ClusterError, isClusterError } from "../../src/errors.ts";
import type { BucketRecord } from "../../src/index.ts";
import { valueBytesMax } from "../../src/model/base/limits.ts";
import { isPnCounter } from "../../src/model/updates/counter.ts";
import { hasApplicationWriter } from "../../src/model/updates/counter-total.ts";
import { describeKey, quote, toMapKey } from "../cli/bytes.ts";
import { changeBucketHint, isRedisBucket } from "./bucket-kinds.ts";
import { repeatIfUnknown, usableHome } from "./consistent-buckets.ts";
import { toDecimalCounter } from "./counters.ts";
import type { BucketSettingsLine, EntryLine, InvalidLine } from "./entry-lines.ts";
import { hasNewerEntries, ImportedLogs, unrepairedHeadOf } from "./log-heads.ts";
import { SetBatcher } from "./set-batcher.ts";

const putsInFlightDefault = 256;
/** Limit on unacknowledged value bytes. Bounds memory use and the queueing delay of large puts. */
const bytesInFlightMax = 8 << 20;
/** These errors indicate invalid bucket settings in the input, rather than a cluster failure. */
const invalidSettingsCodes = ["BUCKET_EXISTS", "INVALID_ARGUMENT", "QUORUM_INVALID", "TTL_INVALID"];

interface Sibling {
  readonly value: string | Uint8Array;
  readonly expiresAt: number | undefined;
}

export interface ImportCounts {
  imported: number;
  expired: number;
}

interface WriterOptions {
  /** The bucket that receives every entry. If undefined, each input line names its own bucket. */
  readonly onlyBucket: string | undefined;
  /** Write without reading the causal context first. Existing values then remain as siblings. */
  readonly isBlind: boolean;
  /** Store a PN-Counter as its total in a consistent bucket too. */
  readonly convertsCounters?: boolean;
  readonly r: number | undefined;
  readonly w: number | undefined;
  readonly strict: boolean;
  /** The TTL of entries without expiry times. Default: the bucket's TTL. */
  readonly ttlMs?: number | undefined;
  /** The caller deletes the keys that its input lacks, so a log's head may be lowered below its entries. */
  readonly deletesNewerKeys?: boolean;
  /** Default: 256. */
  readonly putsInFlightMax?: number | undefined;
  /** Aborts the requests in flight. */
  readonly signal?: AbortSignal;
  /** Called for each key whose read before the write was degraded. */
  readonly onDegraded?: () => void;
  /** Called for each bucket whose creation was degraded. */
  readonly onUnconfirmedBucket?: (name: string) => void;
}

export class ClusterWriter {
  readonly onlyBucket: string | undefined;
  readonly #client: Client;
  readonly #counts: ImportCounts;
  readonly #options: WriterOptions;
  readonly #sets: SetBatcher;
  readonly #lastPutByKey = new Map<string, Promise<void>>();
  readonly #logs = new ImportedLogs();
  #buckets: Promise<ReadonlyMap<string, BucketRecord>> | undefined;
  /** The result of `#buckets`, once it has arrived. */
  #knownBuckets: ReadonlyMap<string, BucketRecord> | undefined;
  #putsInFlight = 0;
  #bytesInFlight = 0;
  #wakeCapacityWaiter: (() => void) | undefined;
  #failure: { readonly error: unknown } | undefined;

  constructor(client: Client, counts: ImportCounts, options: WriterOptions) {
    if (options.onlyBucket !== undefined) checkBucket(options.onlyBucket);
    this.onlyBucket = options.onlyBucket;
    this.#client = client;
    this.#counts = counts;
    this.#options = options;
    this.#sets = new SetBatcher(client, options.signal);
  }

  checkBucketName(name: string): InvalidLine | undefined {
    try {
      checkBucket(name);
      return undefined;
    } catch (error) {
      if (!isClusterError(error)) throw error;
      return { problem: error.message };
    }
  }

  /**
   * Creates a bucket with the settings from an import line. Never changes an existing bucket,
   * because the keys already stored there depend on the current resolver and quorums.
   */
  async createBucket(line: BucketSettingsLine): Promise<InvalidLine | undefined> {
    await this.finish();
    const { bucket } = line;
    const { home, ...settings }: { home?: unknown } = line.settings;
    const existing = await this.#bucketSettings(bucket);
    try {
      const properties = {
        ...settings,
        home: existing?.consistent ? undefined : await usableHome(this.#client, home),
      };
      const onDegraded = this.#options.onUnconfirmedBucket;
      await this.#client.createBucket(bucket, properties, { onDegraded });
    } catch (error) {
      const subject = `cannot create bucket ${quote(bucket)}`;
      if (!isClusterError(error) || !invalidSettingsCodes.includes(error.code))
        throw prefixErrorMessage(subject, error);
      const remedy =
        error.code === "BUCKET_EXISTS" ? `; ${changeBucketHint(existing, settings)}` : "";
      return { problem: `${subject}: ${error.message}${remedy}` };
    }
    this.#buckets = undefined;
    this.#knownBuckets = undefined;
    return undefined;
  }

  /**
   * Starts a put. Returns true if the caller must await `waitForCapacity` before adding more. Pass
   * `isAbsent` if no replica has a value for the key, so that the put needs no read.
   */
  add(put: EntryLine, isAbsent = false): boolean {
    const bucket = this.onlyBucket ?? put.bucket ?? "";
    const name = `${bucket}\0${toMapKey(put.key)}`;
    const bytes = totalBytes(valuesOf(put));
    const headName = this.#logs.add(name, bucket, put.key);
    // An entry waits for its log's head. An append could otherwise take the number of a later entry of the input.
    const before =
      this.#lastPutByKey.get(name) ??
      (headName === undefined ? undefined : this.#lastPutByKey.get(headName));
    this.#putsInFlight += 1;
    this.#bytesInFlight += bytes;
    const done = (error: unknown): void => {
      if (error !== undefined)
        this.#failure ??= { error: prefixErrorMessage(describeKey(put.key, bucket), error) };
      else if (isStarted) this.#counts.imported += 1;
      if (this.#lastPutByKey.get(name) === ended) this.#lastPutByKey.delete(name);
      this.#putsInFlight -= 1;
      this.#bytesInFlight -= bytes;
      this.#wakeCapacityWaiter?.();
      this.#wakeCapacityWaiter = undefined;
    };
    const live = before === undefined ? this.#plainValueOf(bucket, put) : undefined;
    let isStarted = live !== undefined;
    const start = (): Promise<void> | undefined => {
      isStarted = this.#failure === undefined;
      return isStarted ? this.#write(bucket, put, isAbsent) : undefined;
    };
    const ended =
      live === undefined
        ? (before ?? Promise.resolve()).then(start).then(() => done(undefined), done)
        : this.#sets.add(bucket, {
            key: put.key,
            value: live.value,
            expiresAt: live.expiresAt,
            done,
          });
    this.#lastPutByKey.set(name, ended);
    return this.#isFull || this.#logs.isFull || this.#failure !== undefined;
  }

  /** Starts a delete, and returns as `add` does. An entry whose value has expired deletes the current values. */
  delete(bucket: string, key: Uint8Array): boolean {
    return this.add({ type: "put", bucket, key, value: "", expiries: [0] });
  }

  /** Returns the value to set, if the entry needs only a set in a consistent bucket, and may start at once. */
  #plainValueOf(bucket: string, entry: EntryLine): Sibling | undefined {
    const settings = this.#knownBuckets?.get(bucket);
    if (!settings?.consistent || entry.isCounter || this.#failure !== undefined) return undefined;
    if (unrepairedHeadOf(this.#client, entry) !== undefined) return undefined;
    const siblings = consistentValues(entry, settings, this.#options.ttlMs);
    return siblings.length === 1 ? siblings[0] : undefined;
  }

  /** Waits until another put may start. Rejects if an earlier put failed. */
  async waitForCapacity(): Promise<void> {
    if (this.#logs.isFull) await this.finish();
    while (this.#isFull) {
      await new Promise<void>((resolve) => {
        this.#wakeCapacityWaiter = resolve;
      });
    }
    if (this.#failure !== undefined) throw this.#failure.error;
  }

  async finish(): Promise<void> {
    await Promise.all(this.#lastPutByKey.values());
    if (this.#failure !== undefined) throw this.#failure.error;
    const isConsistent = (name: string): boolean => !!this.#knownBuckets?.get(name)?.consistent;
    await this.#logs.rewriteHeads(this.#client, isConsistent, this.#options.signal);
  }

  get #isFull(): boolean {
    const { putsInFlightMax = putsInFlightDefault } = this.#options;
    return this.#putsInFlight >= putsInFlightMax || this.#bytesInFlight >= bytesInFlightMax;
  }

  async #bucketSettings(bucket: string): Promise<BucketRecord | undefined> {
    if (bucket === "") return undefined;
    this.#buckets ??= this.#client
      .buckets()
      .then((all) => new Map(all.map((one) => [one.name, one])));
    this.#knownBuckets = await this.#buckets;
    return this.#knownBuckets.get(bucket);
  }

  /**
   * Whether a PN-Counter is written as its total. Its start value would otherwise be inside the counts,
   * where a concurrent reset can remove it. The next increment makes the total a counter again.
   */
  #writesTotal(bucket: string, settings: BucketRecord | undefined, line: EntryLine): boolean {
    if (settings?.consistent || isRedisBucket(bucket))
      return this.#options.convertsCounters === true;
    return !hasApplicationWriter(valuesOf(line).map((value) => Buffer.from(value)));
  }

  async #write(name: string, line: EntryLine, isAbsent: boolean): Promise<void> {
    const { r, w, strict, signal, onDegraded } = this.#options;
    const settings = await this.#bucketSettings(name);
    const needsDecimal = line.isCounter && this.#writesTotal(name, settings, line);
    const entry: EntryLine = needsDecimal ? toDecimalCounter(line, Date.now()) : line;
    const { key, value, expiries } = entry;
    if (settings?.consistent) return this.#writeConsistent(entry, settings);
    const bucket = name === "" ? this.#client : this.#client.bucket(name);
    // Under last-write-wins, a put without a context can lose to a delete from a faster clock.
    // Siblings that join another client's write can exceed the sibling limits.
    // The counts of a counter must follow those of its delete, which the coordinator may not have.
    const isCounter =
      isAbsent &&
      (needsDecimal || isPnCounter(typeof value === "string" ? Buffer.from(value) : value));
    const needsContext = settings?.resolver === "lww" || entry.siblings !== undefined || isCounter;
    const isBlind = this.#options.isBlind || (isAbsent && !needsContext);
    // Only putSiblings takes a merged object that is over the limit on values.
    const isPlain = entry.siblings === undefined && Buffer.byteLength(value) <= valueBytesMax;
    if (isPlain && typeof expiries?.[0] !== "number") {
      const ttlMs = expiries === undefined ? this.#options.ttlMs : Number.POSITIVE_INFINITY;
      if (isBlind) await bucket.put(key, value, { w, strict, ttlMs, signal });
      else await bucket.set(key, value, { r, w, strict, ttlMs, signal, onDegraded });
      return;
    }
    const found = isBlind ? undefined : await bucket.get(key, { r, strict, signal, onDegraded });
    const options = { context: found?.context, w, strict, signal };
    const siblings = liveSiblings(entry, settings, this.#options.ttlMs, Date.now());
    if (siblings.length === 0) {
      // Every imported value has expired. Delete the key's current values, as if the entry had
      // overwritten them and then expired.
      if (found !== undefined && found.values.length > 0) await bucket.delete(key, options);
      this.#counts.expired += 1;
      return;
    }
    await bucket.putSiblings(key, siblings, options);
  }

  /** Passes no context, which would make the write conditional. */
  async #writeConsistent(entry: EntryLine, settings: BucketRecord): Promise<void> {
    const { isBlind, ttlMs, signal, deletesNewerKeys } = this.#options;
    const siblings = consistentValues(entry, settings, ttlMs);
    if (siblings.length > 1) {
      const problem =
        "it has siblings that differ, and a consistent bucket holds one value per key";
      const remedy = "keep one value in the input, or use an ordinary bucket";
      throw new ClusterError("INVALID_ARGUMENT", `${problem}; ${remedy}`);
    }
    const [{ key }, { name }] = [entry, settings];
    if (siblings.length > 0) {
      const imported = { key, value: siblings[0]!.value };
      if (!deletesNewerKeys && (await hasNewerEntries(this.#client, name, imported, signal)))
        return;
      const { promise, resolve, reject } = Promise.withResolvers<void>();
      const done = (error: unknown): void => (error === undefined ? resolve() : reject(error));
      void this.#sets.add(name, { key, ...siblings[0]!, done });
      return promise;
    }
    if (!isBlind) await repeatIfUnknown(() => this.#client.bucket(name).delete(key, { signal }));
    this.#counts.expired += 1;
  }
}

/**
 * Returns the values that a read of the entry would show now. Equal siblings are one value, which
 * expires with the last of them. A consistent bucket can store the result if it has one value at most.
 */
export function consistentValues(
  entry: EntryLine,
  bucket: BucketRecord,
  ttlOptionMs?: number,
): Sibling[] {
  const siblings = liveSiblings(entry, bucket, ttlOptionMs, Date.now());
  if (siblings.length < 2) return siblings;
  const value = Buffer.from(siblings[0]!.value);
  if (!siblings.every((sibling) => value.equals(Buffer.from(sibling.value)))) return siblings;
  const expiryOf = ({ expiresAt = Number.POSITIVE_INFINITY }: Sibling): number => expiresAt;
  return [siblings.reduce((a, b) => (expiryOf(a) > expiryOf(b) ? a : b))];
}

/** Returns the imported values that are still readable at time `now`, oldest first. */
function liveSiblings(
  entry: EntryLine,
  bucket: BucketRecord | undefined,
  ttlOptionMs: number | undefined,
  now: number,
): Sibling[] {
  const ttlMs = ttlOptionMs ?? (bucket?.ttlMs || Number.POSITIVE_INFINITY);
  const defaultExpiry = Number.isFinite(ttlMs) ? now + ttlMs : undefined;
  let live: Sibling[] = [];
  for (const [i, value] of valuesOf(entry).entries()) {
    const expiresAt =
      entry.expiries === undefined ? defaultExpiry : (entry.expiries[i] ?? undefined);
    if (expiresAt === undefined || expiresAt > now) live.push({ value, expiresAt });
    // Under last-write-wins, an expired value still hides all older ones.
    else if (bucket?.resolver === "lww") live = [];
  }
  return live;
}

function valuesOf({ value, siblings = [] }: EntryLine): (string | Uint8Array)[] {
  return [value, ...siblings];
}

function totalBytes(values: readonly (string | Uint8Array)[]): number {
  return values.reduce((sum, value) => sum + Buffer.byteLength(value), 0);
}

function prefixErrorMessage(subject: string, cause: unknown): unknown {
  if (!isClusterError(cause)) return cause;
  const { code, message, applied } = cause;
  return new ClusterError(code, `${subject}: ${message}`, { applied, cause });
}
