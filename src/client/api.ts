/**
 * Public types of the cluster client and its buckets. The package exports every type of this file.
 *
 * Keys and values are bytes, and strings are encoded as UTF-8. A key has 1 to 1,024 bytes and a
 * value at most 1 MiB. A failed call rejects with a `ClusterError`. Its `applied` field says
 * whether a write took effect. A key or value of the wrong type causes a `TypeError` with the code
 * INVALID_ARGUMENT.
 */

import type { ModifyFunction, ReplaceFunction } from "../../native-free-engine/base/modify.ts";
import type {
  KeyEncoding,
  KeyEncodingFor,
  ValueEncoding,
  ValueInput,
  WithAnyBuffer,
} from "../../native-free-engine/base/value-encoding.ts";
import type { DroppedBucket } from "../calls/drop-bucket.ts";
import type { BucketRecord } from "../model/ring/ring-state.ts";
import type {
  AtomicOperation,
  AtomicOptions,
  AtomicResults,
  BucketOptions,
  BuiltInResolver,
  BytesInput,
  CallOptions,
  ClearOptions,
  CounterKey,
  CountOptions,
  Deleted,
  DeleteOptions,
  EncodedAtomicOperation,
  EncodingFor,
  EncodingOption,
  EntryScanOptions,
  ExportedEntry,
  ExportOptions,
  Found,
  GetOptions,
  IncrementOptions,
  KeyEncodingOption,
  KeyOf,
  KeyScanOptions,
  ModifyOptions,
  NumberOption,
  PatchFields,
  PatchOptions,
  PutOptions,
  PutSiblingsOptions,
  ReadOptions,
  ReadWriteOptions,
  ResumableScan,
  ScanOptions,
  SetOptions,
  SiblingInput,
  Stored,
  Updated,
  UpdateFunction,
  ValueOf,
  Watch,
  WatchOptions,
  WriteEntry,
  WriteResult,
} from "./call-api.ts";
import type {
  AppendOptions,
  LogReader,
  ReadLogOptions,
  Transactional,
  TrimLogOptions,
} from "./transaction-api.ts";

export type * from "./call-api.ts";
export type { DroppedBucket };

/**
 * Operations on the keys of one bucket. Values have the type `V`, and scans yield keys of type `K`.
 * Every call that reads or writes values also takes a `valueEncoding`, and a type argument that is
 * not verified, as in `get<Todo>(key)`.
 */
export interface Bucket<V = Uint8Array<ArrayBuffer>, K = Uint8Array<ArrayBuffer>>
  extends Transactional<V> {
  prefix<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    prefix: BytesInput,
    options: EncodingOption<E>,
  ): Bucket<ValueOf<T, E>, K>;
  /**
   * Returns a view of the keys that start with `prefix`, whose values have the type `T`. The view adds the
   * prefix to each key and bound, and strips it from results and events. Views nest, and hold no resources.
   * A view has the encodings of its parent, unless the options give a `valueEncoding`.
   */
  prefix<T = V>(prefix: BytesInput): Bucket<T, K>;
  set<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    key: BytesInput,
    value: ValueInput<ValueOf<T, E>>,
    options: SetOptions & EncodingOption<E>,
  ): Promise<Stored>;
  /**
   * Overwrites the key: reads its context, then writes the value with it. The previous expiry time
   * is not kept. One client's calls apply in order. Concurrent calls from different clients leave
   * siblings, which an `lww` bucket resolves to one `value`. A consistent bucket has none.
   */
  set<T extends WithAnyBuffer<V> = V>(
    key: BytesInput,
    value: NoInfer<ValueInput<T>>,
    options?: SetOptions,
  ): Promise<Stored>;
  get(key: BytesInput, options: ReadOptions & NumberOption): Promise<Found<number>>;
  get<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    key: BytesInput,
    options: GetOptions<ValueOf<T, E>> & EncodingOption<E>,
  ): Promise<Found<ValueOf<T, E>>>;
  get<T extends WithAnyBuffer<V> = V>(
    key: BytesInput,
    options?: GetOptions<NoInfer<T>>,
  ): Promise<Found<NoInfer<T>>>;
  /**
   * Reads a key. An absent key is not an error: its `values` are empty. Rejects with
   * QUORUM_UNAVAILABLE or READ_TIMEOUT if too few replicas reply. `as: "number"` reads a counter.
   */
  get(key: BytesInput, options?: GetOptions<V>): Promise<Found<V>>;
  put<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    key: BytesInput,
    object: ValueInput<ValueOf<T, E>>,
    options: PutOptions & EncodingOption<E>,
  ): Promise<Stored>;
  /**
   * Writes a value of up to 1 MiB. Pass `options.context` to replace the values of an earlier read.
   * Rejects with QUORUM_UNAVAILABLE or WRITE_TIMEOUT if too few replicas acknowledge it, and with
   * TOO_MANY_SIBLINGS if the key would exceed a sibling limit.
   */
  put<T extends WithAnyBuffer<V> = V>(
    key: BytesInput,
    object: NoInfer<ValueInput<T>>,
    options?: PutOptions,
  ): Promise<Stored>;
  /**
   * Deletes the key, in order with the increments of all clients. With `options.context`, deletes
   * only the values that it covers. In an ordinary bucket, a concurrent `set` or `put` survives.
   */
  delete(key: BytesInput, options?: DeleteOptions): Promise<Deleted>;
  /** An alias of `delete`. */
  del(key: BytesInput, options?: DeleteOptions): Promise<Deleted>;
  /** Returns true if the key has at least one value. */
  has(key: BytesInput, options?: ReadOptions): Promise<boolean>;
  /** Returns the ms until the key expires, Infinity if it never does, or undefined if it is absent. */
  ttl(key: BytesInput, options?: ReadOptions): Promise<number | undefined>;
  /**
   * Gives the key's values a new TTL; Infinity removes the expiry. Returns false
   * and writes nothing if the key is absent. It is applied in order with the increments and
   * deletes of all clients.
   */
  expire(key: BytesInput, ttlMs: number, options?: ReadWriteOptions): Promise<boolean>;
  /**
   * Scans the bucket, deletes the matching keys and returns their number. It is not atomic, and can
   * be repeated after a failure. The timeout applies to each page and each key.
   */
  clear(options?: ClearOptions): Promise<number>;
  setMany<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    entries: Iterable<WriteEntry<ValueOf<T, E>, SetOptions>>,
    options: Omit<SetOptions, "ifVersion" | "ifPresent"> & EncodingOption<E>,
  ): Promise<WriteResult[]>;
  /**
   * Calls `set` for each entry, and returns a result for each in input order. The batch is not
   * atomic, and the timeout applies to each key. If a key is repeated, its last entry wins.
   */
  setMany<T extends WithAnyBuffer<V> = V>(
    entries: Iterable<WriteEntry<NoInfer<T>, SetOptions>>,
    options?: Omit<SetOptions, "ifVersion" | "ifPresent">,
  ): Promise<WriteResult[]>;
  putMany<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    entries: Iterable<WriteEntry<ValueOf<T, E>>>,
    options: Omit<PutOptions, "context"> & EncodingOption<E>,
  ): Promise<WriteResult[]>;
  /** Like `setMany`, but calls `put`. Each entry can have its own `context`. */
  putMany<T extends WithAnyBuffer<V> = V>(
    entries: Iterable<WriteEntry<NoInfer<T>>>,
    options?: Omit<PutOptions, "context">,
  ): Promise<WriteResult[]>;
  /** Like `setMany`, but calls `delete`. */
  deleteMany(keys: Iterable<BytesInput>, options?: ReadWriteOptions): Promise<WriteResult[]>;
  modify<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    key: BytesInput,
    fn: ReplaceFunction<ValueOf<T, E>>,
    options: ModifyOptions<ValueOf<T, E>> & EncodingOption<E>,
  ): Promise<ValueOf<T, E>>;
  modify<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    key: BytesInput,
    fn: ModifyFunction<ValueOf<T, E>>,
    options: ModifyOptions<ValueOf<T, E>> & EncodingOption<E>,
  ): Promise<ValueOf<T, E> | undefined>;
  modify<T extends WithAnyBuffer<V> = V>(
    key: BytesInput,
    fn: ReplaceFunction<NoInfer<T>>,
    options?: ModifyOptions<NoInfer<T>>,
  ): Promise<NoInfer<T>>;
  modify<T extends WithAnyBuffer<V> = V>(
    key: BytesInput,
    fn: ModifyFunction<NoInfer<T>>,
    options?: ModifyOptions<NoInfer<T>>,
  ): Promise<NoInfer<T> | undefined>;
  /**
   * Passes the key's value to `fn`, stores the result and returns it. If `fn` returns `DELETE`, the
   * key is deleted. If it returns undefined, an absent key stays absent; for a key with a value, the
   * call rejects with INVALID_ARGUMENT. The result has the type `V` if `fn` always returns a value.
   * `fn` may be async, but must not await another write of the same key.
   *
   * If another client changes the key first, `fn` runs again on the new value. The call rejects with
   * CONFLICT if that lasts until its timeout. In an ordinary bucket, calls on both sides of a
   * partition leave siblings. Even equal ones cause CONFLICT, unless a resolver applies. `fn` sees
   * a counter as a decimal integer.
   */
  modify(
    key: BytesInput,
    fn: ModifyFunction<V>,
    options?: ModifyOptions<V>,
  ): Promise<V | undefined>;
  update<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    key: BytesInput,
    merge: UpdateFunction<ValueOf<T, E>>,
    options: GetOptions<ValueOf<T, E>> & PutOptions & EncodingOption<E>,
  ): Promise<Updated<ValueOf<T, E>>>;
  update<T extends WithAnyBuffer<V> = V>(
    key: BytesInput,
    merge: UpdateFunction<NoInfer<T>>,
    options?: GetOptions<NoInfer<T>> & PutOptions,
  ): Promise<Updated<NoInfer<T>>>;
  /**
   * Reads the key, passes its values to `merge` and writes the result, or deletes the key if the
   * result is undefined. The key keeps its expiry time unless the options set one. `merge` may be
   * async, but must not await another write of the same key, which would wait for this update.
   *
   * The change is applied exactly once in a consistent bucket, if a resolver applies (the `resolve`
   * option or the bucket's), or if the result is a built-in CRDT. With a resolver, `merge` receives
   * at most one value. The `lww` resolver keeps only one of several concurrent updates.
   *
   * Otherwise `update` repeats until no sibling is left, so `merge` may run again on its own result
   * and must be idempotent. It rejects with CONFLICT after 16 rounds.
   */
  update(
    key: BytesInput,
    merge: UpdateFunction<V>,
    options?: GetOptions<V> & PutOptions,
  ): Promise<Updated<V>>;
  increment(
    key: BytesInput,
    by: number | undefined,
    options: IncrementOptions & EncodingOption<"json" | "structured">,
  ): Promise<number>;
  /**
   * Adds the integer `by` (default 1) at the key's owner, and returns the new total. An absent key
   * counts as 0, and a decimal integer is a valid start. In an ordinary bucket, two calls can return
   * the same total while nodes disagree about which owners are live.
   *
   * Rejects with INVALID_ARGUMENT if the bucket uses `lww`, `resolve` is set, or the value is not a
   * counter, which `isWrongTypeError` recognises. In a consistent bucket, an increment applies once,
   * also if a node fails. In an ordinary bucket, one that may have arrived is not repeated, and fails
   * with `applied: "maybe"`.
   *
   * A counter is stored as JSON. With a custom encoding, the call therefore rejects with VALUE_ENCODING
   * unless it passes `valueEncoding: "json"` or `"structured"`. On a view of objects, it compiles only with
   * that option.
   */
  increment(
    key: CounterKey<V>,
    by?: number,
    options?: IncrementOptions & Partial<EncodingOption<"json" | "structured">>,
  ): Promise<number>;
  /**
   * Changes top-level fields of the key's JSON object at its owner. `null` removes a field, and any other
   * value replaces it, also a nested object. An absent key starts as `{}`. The fields are encoded as
   * `structured` if that is the `valueEncoding`, and as `json` otherwise. With a custom encoding, the
   * call rejects with VALUE_ENCODING unless it passes one of those two.
   * The fields of one call apply together, and one client's calls apply in order.
   *
   * In an ordinary bucket, concurrent patches merge by field: the latest value wins, and a write wins
   * over a removal that did not see it.
   *
   * Rejects with WRONG_TYPE if the value is no JSON object, with VALUE_TOO_LARGE beyond 1,000 fields or
   * 1 MiB, with VALUE_ENCODING for a field that cannot be encoded, and with INVALID_ARGUMENT if the
   * bucket uses `lww`.
   */
  patch<T extends WithAnyBuffer<V> = V>(
    key: BytesInput,
    fields: PatchFields<NoInfer<T>>,
    options?: PatchOptions & Partial<EncodingOption>,
  ): Promise<Stored>;
  /**
   * Reads a counter or a decimal integer, whatever the `valueEncoding`. Returns undefined if the key
   * is absent. Rejects with CONFLICT for siblings that are different integers, and with WRONG_TYPE
   * for any other value.
   */
  getNumber(key: BytesInput, options?: ReadOptions): Promise<number | undefined>;
  atomic<
    const O extends readonly (AtomicOperation<ValueOf<unknown, E>> | EncodedAtomicOperation)[],
    E extends ValueEncoding,
  >(
    operations: O,
    options: AtomicOptions & EncodingOption<E>,
  ): Promise<AtomicResults<O, ValueOf<unknown, E>>>;
  /**
   * Applies 1 to 1,000 operations on at most 100 keys of a consistent bucket, in order and at one
   * instant, or none of them. Resolves with one result for each.
   *
   * Rejects with PRECONDITION_FAILED for a false condition, and with WRONG_TYPE for an increment of a
   * value that is not a number. The error's `index` names the operation. Rejects with CONFLICT if other
   * transactions hold the keys until the timeout.
   *
   * It applies once, also if a node fails. Rejects with RESULT_TOO_LARGE and `applied: "yes"` if a reply
   * of over 4 KiB was lost. After `applied: "maybe"`, as when no majority answers before the timeout,
   * all of it takes effect or none.
   */
  atomic<const O extends readonly (AtomicOperation<V> | EncodedAtomicOperation)[]>(
    operations: O,
    options?: AtomicOptions,
  ): Promise<AtomicResults<O, V>>;
  append<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    log: BytesInput,
    value: ValueInput<ValueOf<T, E>>,
    options: AppendOptions & EncodingOption<E>,
  ): Promise<number>;
  /**
   * Adds an entry to a log in a consistent bucket, and returns its number. Numbers start at 1, have no
   * gaps, and follow the order of commits. It applies once, also if a node fails.
   *
   * The key `log`, of at most 1,007 bytes, holds the last number. Entry 42 is the key `log/0000000000000042`.
   * Rejects with WRONG_TYPE if the key `log` holds another value, and with PRECONDITION_FAILED if the
   * next entry already exists.
   */
  append<T extends WithAnyBuffer<V> = V>(
    log: BytesInput,
    value: NoInfer<ValueInput<T>>,
    options?: AppendOptions,
  ): Promise<number>;
  readLog<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    log: BytesInput,
    options: ReadLogOptions & EncodingOption<E>,
  ): LogReader<ValueOf<T, E>>;
  /**
   * Yields the number and value of each entry of a log, in order. A reader that resumes `after` its last
   * number misses no entry that still exists. Deleted and expired entries are skipped.
   */
  readLog<T extends WithAnyBuffer<V> = V>(
    log: BytesInput,
    options?: ReadLogOptions,
  ): LogReader<NoInfer<T>>;
  /**
   * Deletes a log's entries from the first up to and including `upTo`, and returns how many it deleted. It
   * deletes no other key, and no entry that is appended after it has begun. Appends do not wait for its end.
   *
   * Rejects with RANGE_INVALID if `upTo` is above the log's last number, and with WRONG_TYPE if the key `log`
   * is not a log's head. It is not atomic: after an error with `applied: "maybe"`, call it again to finish.
   */
  trimLog(log: BytesInput, options: TrimLogOptions): Promise<number>;
  /**
   * Deletes all entries of a log and then its head, and returns the number of deleted entries. The next
   * append gets the number 1. It also deletes the entries of a log whose head is gone. If other clients
   * append during the call, their entries and the head can stay, and the numbers then continue.
   *
   * Rejects with WRONG_TYPE if the key `log` is not a log's head, and with CONFLICT if other clients keep
   * overwriting the head until the timeout. After an error with `applied: "maybe"`, call it again to finish.
   */
  deleteLog(log: BytesInput, options?: AtomicOptions): Promise<number>;
  putSiblings<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    key: BytesInput,
    siblings: readonly SiblingInput<ValueOf<T, E>>[],
    options: PutSiblingsOptions & EncodingOption<E>,
  ): Promise<Stored>;
  /**
   * Atomically writes up to 512 values, 16 MiB in total, as siblings of each other, oldest first.
   * The bucket's TTL does not apply. The returned context covers the last value only. In an ordinary
   * bucket, a JSON object may exceed 1 MiB, as the merge of patches can.
   */
  putSiblings<T extends WithAnyBuffer<V> = V>(
    key: BytesInput,
    siblings: readonly SiblingInput<NoInfer<T>>[],
    options?: PutSiblingsOptions,
  ): Promise<Stored>;
  getMany(
    keys: readonly BytesInput[],
    options: ReadOptions & NumberOption,
  ): Promise<Found<number>[]>;
  getMany<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    keys: readonly BytesInput[],
    options: GetOptions<ValueOf<T, E>> & EncodingOption<E>,
  ): Promise<Found<ValueOf<T, E>>[]>;
  getMany<T extends WithAnyBuffer<V> = V>(
    keys: readonly BytesInput[],
    options?: GetOptions<NoInfer<T>>,
  ): Promise<Found<NoInfer<T>>[]>;
  /**
   * Reads several keys under one timeout. Returns the results in the order of `keys`, or rejects
   * if any read fails. `as: "number"` returns the totals of counters.
   */
  getMany(keys: readonly BytesInput[], options?: GetOptions<V>): Promise<Found<V>[]>;
  /**
   * Returns the number of keys that `keys` would yield. The node counts them in pages of up to 1,000,
   * so the time grows with the range, and the result is not a snapshot.
   */
  count(options?: CountOptions): Promise<number>;
  /** Like `scan`, but yields only the keys. */
  keys<F extends KeyEncoding = KeyEncodingFor<K>>(
    options?: KeyScanOptions<F>,
  ): ResumableScan<KeyOf<F>>;
  scan<F extends KeyEncoding = KeyEncodingFor<K>>(
    options: KeyScanOptions<F> & { readonly values: false },
  ): ResumableScan<[key: KeyOf<F>, found: undefined]>;
  scan<F extends KeyEncoding = KeyEncodingFor<K>>(
    options: EntryScanOptions<F> & NumberOption,
  ): ResumableScan<[key: KeyOf<F>, found: Found<number>]>;
  // An explicit `T` turns off inference, so each key encoding needs overloads of its own.
  scan<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    options: EntryScanOptions<"utf8"> & KeyEncodingOption<"utf8"> & EncodingOption<E>,
  ): ResumableScan<[key: string, found: Found<ValueOf<T, E>>]>;
  scan<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    options: EntryScanOptions & KeyEncodingOption<"view"> & EncodingOption<E>,
  ): ResumableScan<[key: Uint8Array<ArrayBuffer>, found: Found<ValueOf<T, E>>]>;
  scan<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    options: EntryScanOptions<KeyEncodingFor<K>> & EncodingOption<E>,
  ): ResumableScan<[key: K, found: Found<ValueOf<T, E>>]>;
  scan<T extends WithAnyBuffer<V> = V>(
    options: EntryScanOptions<"utf8"> & KeyEncodingOption<"utf8">,
  ): ResumableScan<[key: string, found: Found<NoInfer<T>>]>;
  scan<T extends WithAnyBuffer<V> = V>(
    options: EntryScanOptions & KeyEncodingOption<"view">,
  ): ResumableScan<[key: Uint8Array<ArrayBuffer>, found: Found<NoInfer<T>>]>;
  scan<T extends WithAnyBuffer<V> = V>(
    options?: EntryScanOptions<KeyEncodingFor<K>>,
  ): ResumableScan<[key: K, found: Found<NoInfer<T>>]>;
  /**
   * Yields every key once, in key order. A scan is not a snapshot. Each result has a context, as that
   * of `get` does, so any write can follow without another read. `as: "number"` yields the totals of
   * counters, and `values: false` undefined in place of each result.
   */
  scan(options?: EntryScanOptions<KeyEncodingFor<K>>): ResumableScan<[key: K, found: Found<V>]>;
  watch<F extends KeyEncoding = KeyEncodingFor<K>>(
    options: WatchOptions & NumberOption & { readonly keyEncoding?: F | undefined },
  ): Watch<number, KeyOf<F>>;
  watch<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    options: WatchOptions & KeyEncodingOption<"utf8"> & EncodingOption<E>,
  ): Watch<ValueOf<T, E>, string>;
  watch<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    options: WatchOptions & KeyEncodingOption<"view"> & EncodingOption<E>,
  ): Watch<ValueOf<T, E>>;
  watch<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    options: WatchOptions & EncodingOption<E>,
  ): Watch<ValueOf<T, E>, K>;
  watch<T extends WithAnyBuffer<V> = V>(
    options: WatchOptions & KeyEncodingOption<"utf8">,
  ): Watch<NoInfer<T>, string>;
  watch<T extends WithAnyBuffer<V> = V>(
    options: WatchOptions & KeyEncodingOption<"view">,
  ): Watch<NoInfer<T>>;
  watch<T extends WithAnyBuffer<V> = V>(options: WatchOptions): Watch<NoInfer<T>, K>;
  /**
   * Yields the current state of the selected keys, and then their changes. It delivers the latest
   * state of each key, may skip earlier writes, and reconnects by itself. With `as: "number"`, a `put`
   * has the total of a counter, and any other value ends the watch with WRONG_TYPE.
   */
  watch(options: WatchOptions): Watch<V, K>;
}

/** Defaults for calls on a named bucket. The options of a call override them. */
export interface BucketProperties {
  /**
   * How many nodes must answer a read in this bucket: 1 to n, or 0 (default) for the cluster's
   * setting.
   */
  readonly r?: number | undefined;
  /**
   * How many nodes must acknowledge a write in this bucket: 1 to n, or 0 (default) for the
   * cluster's setting.
   */
  readonly w?: number | undefined;
  /**
   * How reads merge siblings. `siblings` (default) returns them all, for the caller to merge. `lww`
   * keeps the last write, `union` merges JSON arrays, and `counter` merges counters.
   */
  readonly resolver?: BuiltInResolver | undefined;
  /**
   * Time to live of new values in milliseconds; 0 (default) or Infinity for no expiry. A change
   * does not affect existing values.
   */
  readonly ttlMs?: number | undefined;
}

export interface NewBucketProperties extends BucketProperties {
  /**
   * Makes every operation on a key linearizable, and allows conditional writes. Calls then fail
   * without a majority of the key's owners. The bucket must have no data. Default: false.
   */
  readonly consistent?: boolean | undefined;
  /**
   * The data centre whose nodes serve all reads and writes of this consistent bucket. Default: the
   * data centre of the node that creates the bucket.
   */
  readonly home?: string | undefined;
}

export interface CreateBucketOptions extends CallOptions {
  /**
   * Called with the bucket's name before the call resolves with `degraded: true`. If it throws, the
   * call rejects with that error.
   */
  readonly onDegraded?: ((name: string) => void) | undefined;
}

export interface CreatedBucket {
  /**
   * True if the node knows the bucket, but reached no majority of the voters. The bucket may then have
   * been changed or dropped while the node was cut off. Call `createBucket` again later to find out.
   */
  readonly degraded: boolean;
}

/** A connection to a cluster. Its key operations use the default bucket. */
export interface Client<V = Uint8Array<ArrayBuffer>, K = Uint8Array<ArrayBuffer>>
  extends Bucket<V, K>,
    AsyncDisposable {
  /** As `Bucket.increment`. It compiles with any `V`, because counters are usually stored beside the default bucket's other values. */
  increment(
    key: BytesInput,
    by?: number,
    options?: IncrementOptions & Partial<EncodingOption<"json" | "structured">>,
  ): Promise<number>;
  bucket<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    name: string,
    options: BucketOptions & EncodingOption<E> & KeyEncodingOption<"utf8">,
  ): NamedBucket<ValueOf<T, E>, string>;
  bucket<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    name: string,
    options: BucketOptions & EncodingOption<E> & KeyEncodingOption<"view">,
  ): NamedBucket<ValueOf<T, E>>;
  bucket<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    name: string,
    options: BucketOptions & EncodingOption<E>,
  ): NamedBucket<ValueOf<T, E>, K>;
  bucket<T extends WithAnyBuffer<V> = V>(
    name: string,
    options: BucketOptions & KeyEncodingOption<"utf8">,
  ): NamedBucket<T, string>;
  bucket<T extends WithAnyBuffer<V> = V>(
    name: string,
    options: BucketOptions & KeyEncodingOption<"view">,
  ): NamedBucket<T>;
  bucket<T extends WithAnyBuffer<V> = V>(name: string, options?: BucketOptions): NamedBucket<T, K>;
  /**
   * Returns a handle to a named bucket, as in `bucket<Cart>("carts", { valueEncoding: "json" })`. It
   * inherits the client's encodings, unless the options set `valueEncoding` or `keyEncoding`. An
   * ordinary bucket needs no `createBucket`. Throws INVALID_ARGUMENT if `name` is invalid, for
   * example empty or over 64 bytes.
   */
  bucket(name: string, options?: BucketOptions): NamedBucket<V, K>;
  /**
   * Creates a bucket, and resolves once every reachable live node uses its properties. Rejects with
   * BUCKET_EXISTS if the bucket exists and a given property differs; omitted ones are not compared.
   * Needs the admin role and a majority of the voters, unless the bucket exists with the given properties.
   * If no majority confirms that within 1 s, the call resolves with `degraded: true`.
   */
  createBucket(
    name: string,
    properties?: NewBucketProperties,
    options?: CreateBucketOptions,
  ): Promise<CreatedBucket>;
  /**
   * Changes only the given properties. Rejects with BUCKET_UNKNOWN unless `createBucket` has
   * created the bucket.
   */
  setBucket(name: string, properties: BucketProperties, options?: CallOptions): Promise<void>;
  /**
   * Deletes all keys of a bucket, then its settings. Requires the admin role. Not atomic: concurrent
   * writes may survive, and a failed call should be repeated. `timeoutMs` applies to each request.
   */
  dropBucket(name: string, options?: CallOptions): Promise<DroppedBucket>;
  /** Lists the created buckets and their properties, sorted by name. */
  buckets(options?: CallOptions): Promise<readonly BucketRecord[]>;
  /**
   * Like `scan`, but yields every sibling with its expiry time, and reads consistent buckets from a
   * snapshot. If it cannot take one, it rejects; pass `snapshot: false` to read current values. With
   * `allBuckets`, the export fails with FORBIDDEN if the access token is limited to key prefixes.
   */
  exportEntries(options?: ExportOptions): AsyncIterable<ExportedEntry> & AsyncDisposable;
  /**
   * Returns the sorted names of all non-empty buckets, including those used without `createBucket`.
   * The default bucket is named "". This call scans all data, and can fail with the same errors as
   * `exportEntries` with `allBuckets`.
   */
  bucketsWithData(options?: Omit<ScanOptions, "limit">): Promise<string[]>;
  /**
   * Starts a session with read-your-writes and monotonic reads for its 10,000 most recently used
   * keys. A read that cannot meet these guarantees rejects with SESSION_NOT_SATISFIED. Pass
   * `Session.token` to resume a session in another client. A malformed token throws
   * CONTEXT_INVALID.
   */
  session(token?: string): Session<V, K>;
  /** Runs an admin command, such as `status`, `ring` or `locate`, and returns its parsed reply. */
  admin(name: string, args?: object, options?: CallOptions): Promise<unknown>;
  /** Closes all connections. Pending and later calls reject with CLOSED. Idempotent. */
  close(): Promise<void>;
}

export interface NamedBucket<V = Uint8Array<ArrayBuffer>, K = Uint8Array<ArrayBuffer>>
  extends Bucket<V, K> {
  /** Like `Client.session`, for this bucket. Use the session's token with this bucket only. */
  session(token?: string): Session<V, K>;
}

export interface Session<V = Uint8Array<ArrayBuffer>, K = Uint8Array<ArrayBuffer>>
  extends Bucket<V, K> {
  /**
   * A base64url string that records what this read-your-writes session has read and written. Pass
   * it to `client.session()` to continue the session, for example in another process.
   */
  readonly token: string;
}
