/**
 * Implements `Bucket` for clients, named buckets and sessions: checks options, converts values and
 * builds each call from the requests of a `ReadWriter`. Values are `unknown` here; the overloads in
 * api.ts give callers the type that their encoding produces.
 */
import { copyForCaller } from "../../native-free-engine/base/copy-out.ts";
import {
  DELETE,
  isThenable,
  type ModifyFunction,
  missingResultMessage,
} from "../../native-free-engine/base/modify.ts";
import { describeType } from "../../native-free-engine/base/text.ts";
import {
  type KeyEncoding,
  type ValueCodec,
  viewCodec,
} from "../../native-free-engine/base/value-encoding.ts";
import { checkedKey, checkedKeyBytes, deadlineAfter, toWireTtl } from "../calls/arguments.ts";
import { deleteScannedKeys } from "../calls/clear.ts";
import { listingQuorumOfClear } from "../calls/pages.ts";
import { isCustomResolver, lww, resolverNameOf } from "../calls/resolvers.ts";
import { findBucketResolver } from "../calls/siblings.ts";
import { type Key, toMapKey } from "../core/base/key.ts";
import { ClusterError, invalidArgument, invalidType } from "../errors.ts";
import type {
  AtomicOperation,
  AtomicOptions,
  Bucket,
  BytesInput,
  ClearOptions,
  Deleted,
  DeleteOptions,
  EncodingOption,
  Found,
  GetOptions,
  IncrementOptions,
  KeyEncodingOption,
  KeyScanOptions,
  ModifyOptions,
  NumberOption,
  PatchOptions,
  PutOptions,
  PutSiblingsOptions,
  ReadOptions,
  ReadWriteOptions,
  ResumableScan,
  SetOptions,
  SiblingInput,
  Stored,
  Updated,
  UpdateFunction,
  Watch,
  WatchOptions,
  WriteResult,
} from "./api.ts";
import { runAtomic } from "./atomic.ts";
import { entryOptions, type PreparedWrite, parseEntries, parseKeys, runBatch } from "./batch.ts";
import { mapConcurrently } from "./concurrency.ts";
import { reportIfDegraded } from "./degraded.ts";
import { incrementCombiner } from "./increment-combiner.ts";
import {
  boundOptionNames,
  checkExpiry,
  checkedCodec,
  checkedCondition,
  checkedKeyEncoding,
  checkedKeyList,
  checkedTimeout,
  checkedValue,
  checkIncrement,
  checkOptions,
  checkOwnerUpdate,
  checkSiblingList,
  lenientOptions,
  readsNumbers,
} from "./input.ts";
import { KeyRequests, type ReadWriter, requireFeature } from "./key-requests.ts";
import { valueToModify } from "./modify.ts";
import { queueOverwrite } from "./overwrite.ts";
import { checkedPatch, patchCombiner } from "./patch.ts";
import { isFromConsistentKey } from "./read-then-write.ts";
import {
  applyResolver,
  decodeFound,
  foundFromScan,
  mergedValues,
  numberFound,
  totalOf,
} from "./results.ts";
import { scanBucket } from "./scan.ts";
import { ClusterSession } from "./session.ts";
import { KeyUpdate, type Overwritten, type UpdateDeps } from "./update.ts";
import { type Combiner, queueCombinable } from "./update-batch.ts";

type WithEncoding<Options> = Options & Partial<EncodingOption>;
type ReadValueOptions = WithEncoding<GetOptions<unknown>> & Partial<NumberOption>;

/** The defaults of a client or bucket handle. */
export interface Encodings {
  readonly codec: ValueCodec;
  readonly keyEncoding: KeyEncoding;
}

export class ClusterBucket
  implements Omit<Bucket<unknown>, "get" | "getMany" | "scan" | "keys" | "watch" | "atomic">
{
  readonly #deps: UpdateDeps;
  readonly #name: string;
  readonly #encodings: Encodings;
  readonly #session: ClusterSession | undefined;
  readonly #requests: ReadWriter;

  constructor(name: string, deps: UpdateDeps, encodings: Encodings, session?: ClusterSession) {
    this.#name = name;
    this.#deps = deps;
    this.#encodings = encodings;
    this.#session = session;
    this.#requests = session ?? new KeyRequests(name, deps);
  }

  // `get` and `put` are not async, which saves a promise per call.
  get(key: BytesInput, rawOptions: ReadValueOptions = {}): Promise<Found<unknown>> {
    try {
      return this.#get(key, lenientOptions("get", rawOptions));
    } catch (error) {
      return Promise.reject(error);
    }
  }

  put(key: BytesInput, value: unknown, rawOptions: WithEncoding<PutOptions> = {}): Promise<Stored> {
    try {
      const options = lenientOptions("put", rawOptions);
      const encoded = this.#codecOf(options).encode(value, key);
      return this.#requests.put(this.#keyOf(key), checkedValue(encoded), options);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  async set(
    key: BytesInput,
    value: unknown,
    options: WithEncoding<SetOptions> = {},
  ): Promise<Stored> {
    checkOptions("set", options);
    return reportIfDegraded(
      this.#prepareWrite("set", key, value, { ...options }).send(),
      key,
      options,
    );
  }

  async delete(key: BytesInput, rawOptions: DeleteOptions = {}): Promise<Deleted> {
    const options = lenientOptions("delete", rawOptions);
    if (options.context === undefined || options.context === null || checkedCondition(options))
      return reportIfDegraded(this.#deleteAll(this.#keyOf(key), { ...options }), key, options);
    const stored = await this.#requests.put(this.#keyOf(key), undefined, options);
    // In a consistent bucket, only the delete of a value has a version.
    const existed = isFromConsistentKey(stored.context) ? stored.version !== undefined : undefined;
    return { ...stored, existed };
  }

  del(key: BytesInput, options?: DeleteOptions): Promise<Deleted> {
    return this.delete(key, options);
  }

  async has(key: BytesInput, options: ReadOptions = {}): Promise<boolean> {
    checkOptions("has", options);
    return (await this.#read(key, options)).values.length > 0;
  }

  async getNumber(key: BytesInput, options: ReadOptions = {}): Promise<number | undefined> {
    checkOptions("getNumber", options);
    return totalOf(await this.#read(key, options), key);
  }

  async ttl(key: BytesInput, options: ReadOptions = {}): Promise<number | undefined> {
    checkOptions("ttl", options);
    const read = this.#newUpdate(this.#keyOf(key), options).readTtl();
    return (await reportIfDegraded(read, key, options)).value;
  }

  async expire(key: BytesInput, ttlMs: number, options: ReadWriteOptions = {}): Promise<boolean> {
    checkOptions("expire", options);
    if (toWireTtl(ttlMs) === undefined) {
      throw new ClusterError("TTL_INVALID", "ttlMs is missing; pass Infinity to remove the expiry");
    }
    const written = this.#newUpdate(this.#keyOf(key), options).expire(ttlMs);
    return (await reportIfDegraded(written, key, options)).value;
  }

  async modify(
    key: BytesInput,
    fn: ModifyFunction<unknown>,
    options: WithEncoding<ModifyOptions<unknown>> = {},
  ): Promise<unknown> {
    checkOptions("modify", options);
    checkFunction("modify", fn);
    checkExpiry(options);
    const codec = this.#codecOf(options);
    let written: Uint8Array | undefined;
    let staysAbsent = false;
    const update = this.#newUpdate(this.#keyOf(key), withByteResolver(options, codec, key));
    const change = (found: Found) => {
      const current = valueToModify(key, found, codec.isText === true);
      return encodeResult(fn(current && codec.decode(current, key)), (value) => {
        staysAbsent = value === undefined;
        if (staysAbsent && current !== undefined) throw invalidType(missingResultMessage);
        written =
          staysAbsent || value === DELETE ? undefined : checkedValue(codec.encode(value, key));
        return written;
      });
    };
    const modified = update.modify(change, () => staysAbsent);
    await reportIfDegraded(modified, key, options);
    return written && codec.decode(copyForCaller(written), key);
  }

  async update(
    key: BytesInput,
    merge: UpdateFunction<unknown>,
    rawOptions: WithEncoding<GetOptions<unknown> & PutOptions> = {},
  ): Promise<Updated<unknown>> {
    const options = lenientOptions("update", rawOptions);
    checkFunction("update", merge);
    const codec = this.#codecOf(options);
    const update = this.#newUpdate(this.#keyOf(key), withByteResolver(options, codec, key));
    let written: Uint8Array | undefined;
    const encode = (value: unknown): Uint8Array | undefined => {
      const isDelete = value === undefined || value === DELETE;
      written = isDelete ? undefined : checkedValue(codec.encode(value, key));
      return written;
    };
    const updated = update.run((found) =>
      encodeResult(merge(mergedValues(found).map((bytes) => codec.decode(bytes, key))), encode),
    );
    const stored = await reportIfDegraded(updated, key, options);
    // The getter is not enumerable, so the result prints and serializes like that of any write.
    const get = () => written && codec.decode(copyForCaller(written), key);
    return Object.defineProperty({ ...stored }, "value", { get }) as Updated<unknown>;
  }

  async increment(input: BytesInput, by = 1, options: IncrementOptions = {}): Promise<number> {
    const key = this.#keyOf(input);
    checkIncrement(by, options);
    const isLww = findBucketResolver(this.#deps.ring(), this.#name) === lww;
    if ((isLww && !this.#requests.isConsistent) || options.resolve !== undefined) {
      const problem = "an lww bucket or a resolve option would discard concurrent increments";
      throw invalidArgument(`${problem}; use a counter bucket or no resolver`);
    }
    const total = this.#combine(key, incrementCombiner, by, options);
    return (await reportIfDegraded(total, input, options)).value;
  }

  async patch(input: BytesInput, fields: unknown, options: PatchOptions = {}): Promise<Stored> {
    const key = this.#keyOf(input);
    checkOptions("patch", options);
    checkOwnerUpdate(options);
    const patch = checkedPatch(key.bytes, fields);
    requireFeature(this.#deps.ring(), "patches", "patch");
    return reportIfDegraded(this.#combine(key, patchCombiner, patch, options), input, options);
  }

  async atomic(
    operations: readonly AtomicOperation<unknown>[],
    options: WithEncoding<AtomicOptions> = {},
  ): Promise<object[]> {
    checkOptions("atomic", options);
    return runAtomic(this.#deps, this.#name, operations, options, this.#codecOf(options));
  }

  async putSiblings(
    key: BytesInput,
    siblings: readonly SiblingInput<unknown>[],
    options: WithEncoding<PutSiblingsOptions> = {},
  ): Promise<Stored> {
    checkOptions("putSiblings", options);
    checkSiblingList(siblings);
    const codec = this.#codecOf(options);
    const encoded = siblings.map(({ value, expiresAt }) => ({
      value: codec.encode(value, key),
      expiresAt,
    }));
    return this.#requests.putSiblings(key, encoded, options);
  }

  async getMany(
    keys: readonly BytesInput[],
    rawOptions: ReadValueOptions = {},
  ): Promise<Found<unknown>[]> {
    const options = { ...lenientOptions("getMany", rawOptions) };
    const inputs = checkedKeyList(keys);
    const copies = inputs.map((key) => checkedKeyBytes(key));
    const remainingMs = deadlineAfter(checkedTimeout(options.timeoutMs, this.#deps.timeoutMs));
    const { batchConcurrency } = this.#deps.calls;
    // Reads that all start now have the same timeout, so they can share the options.
    if (copies.length <= batchConcurrency)
      return Promise.all(copies.map((key, i) => this.#get(key, options, inputs[i])));
    return mapConcurrently(copies, batchConcurrency, (key, i) =>
      this.#get(key, { ...options, timeoutMs: remainingMs() }, inputs[i]),
    );
  }

  putMany(
    entries: Iterable<unknown>,
    options: WithEncoding<PutOptions> = {},
  ): Promise<WriteResult[]> {
    return this.#writeMany("put", entries, options);
  }

  setMany(
    entries: Iterable<unknown>,
    options: WithEncoding<SetOptions> = {},
  ): Promise<WriteResult[]> {
    return this.#writeMany("set", entries, options);
  }

  async deleteMany(
    keys: Iterable<BytesInput>,
    options: ReadWriteOptions = {},
  ): Promise<WriteResult[]> {
    checkOptions("deleteMany", options);
    return runBatch(parseKeys(keys), this.#deps.calls.batchConcurrency, (entry) => {
      const key = this.#keyOf(entry.key);
      const { onDegraded } = options;
      return { valueBytes: 0, send: () => this.#deleteAll(key, options), onDegraded };
    });
  }

  async clear(options: ClearOptions = {}): Promise<number> {
    checkOptions("clear", options);
    for (const name of ["prefix", ...Object.keys(boundOptionNames)]) {
      if (name in options && Reflect.get(options, name) === undefined)
        throw invalidType(
          `option ${name} is undefined; to delete every key, call clear() without it`,
        );
    }
    const { prefix, gt, gte, lt, lte, timeoutMs, signal } = options;
    const r = listingQuorumOfClear(this.#deps.ring(), options.r);
    const listing = { prefix, gt, gte, lt, lte, r, timeoutMs, signal };
    const keys = scanBucket(this.#deps, this.#name, listing, "view", "keys", (key) =>
      this.#keyOf(key),
    );
    return deleteScannedKeys(keys, this.#deps.calls.batchConcurrency, (key) =>
      reportIfDegraded(this.#overwrite(key, undefined, options), key.bytes, options),
    );
  }

  scan(
    rawOptions: WithEncoding<
      KeyScanOptions<KeyEncoding> &
        Partial<NumberOption> & { readonly values?: boolean | undefined }
    > = {},
  ): ResumableScan<[key: BytesInput, found: Found<unknown> | undefined]> {
    const options = lenientOptions("scan", rawOptions);
    const codec = this.#codecOf(options);
    const asNumbers = readsNumbers(options);
    const { values = true } = options;
    if (typeof values !== "boolean")
      throw invalidType(`values must be true or false, got ${describeType(values)}`);
    return scanBucket(
      this.#deps,
      this.#name,
      options,
      this.#keyEncodingOf(options),
      values ? "entries" : "keys",
      (key, entry) => {
        if (!values) return [key, undefined];
        const resolver = findBucketResolver(this.#deps.ring(), this.#name);
        const found = applyResolver(foundFromScan(entry), resolver);
        if (asNumbers) return [key, numberFound(found, key)];
        return [key, codec === viewCodec ? found : decodeFound(found, codec, key)];
      },
    );
  }

  keys(options: KeyScanOptions<KeyEncoding> = {}): ResumableScan<BytesInput> {
    checkOptions("keys", options);
    return scanBucket(
      this.#deps,
      this.#name,
      options,
      this.#keyEncodingOf(options),
      "keys",
      (key) => key,
    );
  }

  watch(
    options: WithEncoding<WatchOptions> & Partial<KeyEncodingOption & NumberOption>,
  ): Watch<unknown, BytesInput> {
    checkOptions("watch", options);
    const encodings = {
      codec: this.#codecOf(options),
      keyEncoding: this.#keyEncodingOf(options),
      asNumbers: readsNumbers(options),
    };
    return this.#deps.watches.open(this.#deps, this.#name, options, encodings);
  }

  session(token?: string): SessionBucket {
    const { timeoutMs, ring } = this.#deps;
    const n = (): number => ring()?.n ?? 1;
    const session = new ClusterSession({ bucket: this.#requests, timeoutMs, n }, token);
    return new SessionBucket(this.#name, this.#deps, this.#encodings, session);
  }

  /** `input` is the key as the caller passed it. */
  #get(key: BytesInput, options: ReadValueOptions, input = key): Promise<Found<unknown>> {
    if (readsNumbers(options))
      return this.#read(key, options as ReadOptions, input).then((found) =>
        numberFound(found, key),
      );
    const codec = this.#codecOf(options);
    const found = this.#read(key, withByteResolver(options, codec, key), input);
    return codec === viewCodec ? found : found.then((bytes) => decodeFound(bytes, codec, key));
  }

  #read(key: BytesInput, options: GetOptions, input = key): Promise<Found> {
    return reportIfDegraded(this.#requests.get(key, options), input, options);
  }

  async #writeMany(
    method: "put" | "set",
    entries: Iterable<unknown>,
    defaults: WithEncoding<PutOptions>,
  ): Promise<WriteResult[]> {
    checkOptions(`${method}Many`, defaults);
    const shared = entryOptions(defaults, {});
    return runBatch(
      parseEntries(entries),
      this.#deps.calls.batchConcurrency,
      ({ key, value, options }) => {
        if (options === undefined) return this.#prepareWrite(method, key, value, shared);
        checkOptions(method, options);
        return this.#prepareWrite(method, key, value, entryOptions(shared, options));
      },
    );
  }

  #prepareWrite(
    method: "put" | "set",
    input: BytesInput,
    value: unknown,
    options: WithEncoding<PutOptions & ReadOptions>,
  ): PreparedWrite {
    const key = this.#keyOf(input);
    const bytes = checkedValue(this.#codecOf(options).encode(value, input));
    checkExpiry(options);
    const send = () =>
      method === "set"
        ? this.#overwrite(key, bytes, options)
        : this.#requests.put(key, bytes, options);
    return { valueBytes: bytes.length, send, onDegraded: options.onDegraded };
  }

  #deleteAll(key: Key, options: SetOptions): Promise<Deleted> {
    return this.#overwrite(key, undefined, options) as Promise<Deleted>;
  }

  async #overwrite(
    key: Key,
    value: Uint8Array | undefined,
    options: SetOptions,
  ): Promise<Overwritten> {
    const condition = checkedCondition(options);
    const { isConsistent } = this.#requests;
    const write = { value, options, condition, isConsistent, session: this.#session };
    return queueOverwrite(this.#deps.updateQueue, this.#newUpdate(key, options), write);
  }

  #combine<Change, Result>(
    key: Key,
    combiner: Combiner<Change, Result>,
    change: Change,
    options: IncrementOptions,
  ): Promise<Result> {
    const call = { combiner, change, options, session: this.#session };
    return queueCombinable(this.#deps.updateQueue, toMapKey(key), call, (signal) =>
      this.#newUpdate(key, { ...options, signal }),
    );
  }

  #newUpdate(key: Key, options: IncrementOptions): KeyUpdate {
    return new KeyUpdate(this.#deps, this.#requests, key, options);
  }

  #keyOf(input: BytesInput): Key {
    return checkedKey(this.#name, input);
  }

  #codecOf({ valueEncoding }: Partial<EncodingOption>): ValueCodec {
    return checkedCodec(valueEncoding, this.#encodings.codec);
  }

  #keyEncodingOf({ keyEncoding }: KeyScanOptions<KeyEncoding>): KeyEncoding {
    return checkedKeyEncoding(keyEncoding, this.#encodings.keyEncoding);
  }
}

/** Implements `Session`: a bucket whose requests go through a `ClusterSession`. */
export class SessionBucket extends ClusterBucket {
  readonly #session: ClusterSession;

  constructor(name: string, deps: UpdateDeps, encodings: Encodings, session: ClusterSession) {
    super(name, deps, encodings, session);
    this.#session = session;
  }

  get token(): string {
    return this.#session.token;
  }
}

/** Validates the `resolve` option, and adapts a custom function to take and return bytes. */
function withByteResolver(
  options: GetOptions<unknown> & PutOptions,
  codec: ValueCodec,
  key: BytesInput,
): GetOptions & PutOptions {
  const { resolve } = options;
  if (resolve === undefined) return options as Omit<typeof options, "resolve">;
  // Release 0.1.0 accepts null and false, as in `resolve: shouldMerge && merge`.
  if (!resolve) return { ...options, resolve: undefined };
  if (!isCustomResolver(resolve)) return { ...options, resolve: resolverNameOf(resolve) };
  const decode = (bytes: Uint8Array) => codec.decode(bytes, key);
  return { ...options, resolve: (values) => codec.encode(resolve(values.map(decode)), key) };
}

function checkFunction(call: string, fn: unknown): void {
  if (typeof fn !== "function")
    throw invalidType(`${call} takes a function, got ${describeType(fn)}; use set() for a value`);
}

/** Encodes a synchronous result at once, because the caller's function may reuse its buffer. */
function encodeResult<T>(result: unknown, encode: (value: unknown) => T): T | Promise<T> {
  return isThenable(result) ? Promise.resolve(result).then(encode) : encode(result);
}
