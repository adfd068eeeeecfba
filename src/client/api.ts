/**
 * Public types of the cluster client. The package exports every type of this file.
 *
 * Keys and values are bytes, and strings are encoded as UTF-8. A key has 1 to 1,024 bytes and a
 * value at most 1 MiB. A failed call rejects with a `ClusterError`. Its `applied` field says
 * whether a write took effect. A key or value of the wrong type causes a `TypeError` with the code
 * INVALID_ARGUMENT.
 */

import type {
  DELETE,
  ModifyFunction,
  ReplaceFunction,
} from "../../native-free-engine/base/modify.ts";
import type {
  CustomEncoding,
  DecodedValue,
  KeyEncoding,
  KeyEncodingFor,
  ValueEncoding,
  ValueInput,
} from "../../native-free-engine/base/value-encoding.ts";
import type { Context } from "../calls/context.ts";
import type { DroppedBucket } from "../calls/drop-bucket.ts";
import type { ResolverName } from "../calls/resolvers.ts";
import type { BucketRecord } from "../core/ring/ring-state.ts";
import type { Applied, ClusterCode, ClusterError } from "../errors.ts";
import type { AppendOptions, LogReader, ReadLogOptions, Transactional } from "./transaction-api.ts";

export type { DroppedBucket };

/** A UTF-8 string or bytes. Bytes are copied before the call returns, so buffers can be reused. */
export type BytesInput = string | Uint8Array;

/**
 * A node's address: `HOST:PORT`, `{ host, port }` or a URL such as `everwrite://TOKEN@HOST:PORT`.
 * The schemes `everwrites`, `wss` and `https` enable TLS. A string may list several hosts,
 * separated by commas. The default port is 7400, or the standard port of an HTTP or WebSocket URL.
 */
export type Endpoint = string | URL | { readonly host: string; readonly port?: number | undefined };

/** An option of `connect`, `bucket` and every call that reads or writes values. */
export interface EncodingOption<E = ValueEncoding> {
  /**
   * How values are converted to and from stored bytes: `view` (Uint8Array), `buffer` (Buffer),
   * `utf8` (string), `json`, `structured` (JSON that also keeps a Date, Map, Set, BigInt or bytes)
   * or your own `{ encode, decode }`. Default: the encoding passed to `client.bucket()` or
   * `connect()`, or else `view`. A failed conversion causes VALUE_ENCODING.
   */
  readonly valueEncoding: E;
}

/** An option of `connect`, `bucket`, `scan` and `keys`. */
export interface KeyEncodingOption<F = KeyEncoding> {
  /**
   * Whether scans yield keys as strings (`utf8`) or as Uint8Array (`view`). With `utf8`, a key that
   * is not valid UTF-8 fails the scan with KEY_ENCODING. Default: the encoding passed to
   * `client.bucket()` or `connect()`, or else `view`.
   */
  readonly keyEncoding: F;
}

/** An option of `get`, `getMany`, `scan` and `watch`. */
export interface NumberOption {
  /**
   * Reads each key as a counter, as `getNumber` does. The result's `value` is the counter's total,
   * and is the only element of `values`. A key that holds no counter or integer causes WRONG_TYPE.
   * Not allowed with `valueEncoding` or `resolve`.
   */
  readonly as: "number";
}

/** Options of `bucket`, besides `valueEncoding` and `keyEncoding`. */
export interface BucketOptions {
  /**
   * Requires that the bucket exists and is consistent. If it is not, every call on it fails with
   * BUCKET_UNKNOWN before reading or writing. The option creates no bucket, and needs no admin
   * role. Default: false.
   */
  readonly consistent?: boolean | undefined;
}

/** The encodings that can produce values of type `T`. */
export type EncodingFor<T> =
  | "json"
  | "structured"
  | CustomEncoding<T>
  | (string extends T ? "utf8" : never)
  | (Uint8Array extends T ? "view" : never)
  | (Buffer extends T ? "buffer" : never);

/** The value type under encoding `E`. For `json` and `structured` it is the caller's `T`, which is not verified. */
export type ValueOf<T, E> = E extends "json" | "structured" ? T : DecodedValue<E>;

/** The key type that a scan yields under key encoding `K`. */
export type KeyOf<K> = K extends "utf8" ? string : Uint8Array;

/** A built-in resolver, by name (`"lww"`) or by value (`resolvers.lww`). `siblings` merges nothing. */
export type BuiltInResolver = ResolverName | "siblings" | { readonly resolverName: ResolverName };

/** Computes a key's new value from its current values. `DELETE` or undefined deletes the key. */
export type UpdateFunction<V = Uint8Array> = (
  values: V[],
) =>
  | ValueInput<V>
  | typeof DELETE
  | undefined
  | PromiseLike<ValueInput<V> | typeof DELETE | undefined>;

export interface ConnectOptions {
  /**
   * Which node gets each request. `aware` (default) sends it directly to an owner of the key. `any`
   * sends it to one of the addresses passed to `connect`, which forwards it, and uses other nodes
   * only while none of those addresses is usable.
   */
  readonly routing?: "aware" | "any" | undefined;
  /**
   * The data centre to which the client sends its requests, while one of its nodes is reachable.
   * Default: the one with the lowest latency. Writes replicate to other data centres
   * asynchronously.
   */
  readonly dc?: string | undefined;
  /**
   * Timeout of `connect`, and deadline of each call: 10 to 60,000 ms. Default: 5,000 ms. The
   * default does not count the time for which a call waits behind other calls that are completing,
   * or for which the process is blocked.
   */
  readonly timeoutMs?: number | undefined;
  /**
   * Maximum number of unfinished calls on this client. Further calls fail with OVERLOADED. A `set`
   * or other update that waits for an earlier call on the same key does not count. Default: as many
   * as fit in a third of the JavaScript heap (V8's old generation).
   */
  readonly requestsMax?: number | undefined;
  /**
   * Access token, if the nodes require one. The token is sent unencrypted unless `tls` is set. A
   * function is called before each connection attempt, so that it can supply a new token. White
   * space around the token is ignored.
   */
  readonly token?: string | (() => string | PromiseLike<string>) | undefined;
  /**
   * Enables TLS. `true` verifies nodes against the system's CAs. A function is called before each
   * connection attempt, so that it can supply renewed certificates. Default: no TLS.
   */
  readonly tls?: true | TlsOptions | (() => TlsOptions | PromiseLike<TlsOptions>) | undefined;
  /** Whether to send a copy of an unusually slow request to a second node. Default: true. */
  readonly hedge?: boolean | undefined;
}

/** Certificates and keys are the contents of PEM files, such as those that `kvctl cert` creates. */
export interface TlsOptions {
  /** CA certificates for verifying nodes. Default: the system's CAs. */
  readonly ca?: BytesInput | undefined;
  /** Client certificate for mutual TLS. Requires its private key in `key`. */
  readonly cert?: BytesInput | undefined;
  /** The private key of the client certificate in `cert`, for mutual TLS. */
  readonly key?: BytesInput | undefined;
  /** Host name to verify node certificates against. Default: the host in the node's address. */
  readonly servername?: string | undefined;
}

export interface CallOptions {
  /** Deadline of the call, with its waits and retries: 10 to 60,000 ms. Default: the client's timeout. */
  readonly timeoutMs?: number | undefined;
  /**
   * Aborting the signal rejects the call with ABORTED. A write may still take effect, so check the
   * `applied` field of the error.
   */
  readonly signal?: AbortSignal | undefined;
  /**
   * Count only owners towards the quorum, not fallback nodes. With r + w > n, a strict read sees
   * every strict write acknowledged in its data centre. For the conditions during membership
   * changes, see "Strict quorums" in docs/guarantees.md.
   */
  readonly strict?: boolean | undefined;
  /** Returns a timeline of the request in the result's `trace`. Default: false. */
  readonly trace?: boolean | undefined;
}

export interface ReadOptions extends CallOptions {
  /**
   * How many nodes must answer the read: 1 to n, capped at the number of nodes. Default: the
   * bucket's setting, or else the cluster's.
   */
  readonly r?: number | undefined;
  /**
   * Called once for each key whose read may have missed values, because too few of its owners
   * answered (see `Found.degraded`). In a call that reads and then writes, such as `modify`, it
   * runs after the write and before the call settles. If it throws, the call rejects with that
   * error, but the write stays. To fail before writing instead, pass `strict`.
   */
  readonly onDegraded?: ((key: BytesInput) => void) | undefined;
}

export interface GetOptions<V = Uint8Array> extends ReadOptions {
  /**
   * Merges siblings into `found.value`, overriding the bucket's resolver. Called only if the key
   * has several values. `found.values` still lists all of them. `get` does not store the merged
   * value; use `update` for that.
   */
  readonly resolve?: ((values: V[]) => ValueInput<V>) | BuiltInResolver | undefined;
}

export interface PutOptions extends CallOptions {
  /**
   * The context that an earlier read or write of the key returned. The new value replaces the
   * values which that call saw or wrote. Without a context, existing values remain as siblings. In
   * a consistent bucket, a write with a context succeeds only if the key has not changed since, as
   * with `ifVersion`.
   */
  readonly context?: Context | undefined;
  /**
   * How many nodes must acknowledge the write: 1 to n, capped at the number of nodes. Default: the
   * bucket's setting, or else the cluster's.
   */
  readonly w?: number | undefined;
  /**
   * Time to live in milliseconds: above 0 and at most ten years, or Infinity for no expiry.
   * Default: the bucket's TTL, or else no expiry.
   */
  readonly ttlMs?: number | undefined;
  /**
   * The expiry time in milliseconds since 1970, or Infinity for never; an alternative to `ttlMs`.
   */
  readonly expiresAt?: number | undefined;
}

/** A false condition causes PRECONDITION_FAILED. An ordinary bucket refuses any condition. */
export interface Conditions {
  /**
   * Writes only if the key still has this `version`, which an earlier read or write of a consistent
   * bucket returned. An explicit `undefined`, which is the version of an absent key, requires that
   * the key is absent.
   */
  readonly ifVersion?: string | undefined;
  /** Writes only if the key is absent. */
  readonly ifAbsent?: boolean | undefined;
  /** Writes only if the key has a value, so that a late write cannot recreate a deleted key. */
  readonly ifPresent?: boolean | undefined;
}

export type SetOptions = ReadOptions & Omit<PutOptions, "context"> & Conditions;

/** Options of `modify`. Without `ttlMs` or `expiresAt`, the key keeps its expiry time. */
export type ModifyOptions<V = Uint8Array> = GetOptions<V> & Omit<PutOptions, "context">;

/** Without `ttlMs` or `expiresAt`, an existing key keeps its expiry time. */
export interface IncrementOptions extends GetOptions, PutOptions {
  /**
   * The TTL in milliseconds, applied only if this call creates the key, as for a fixed rate-limit
   * window. Not allowed with another expiry option.
   */
  readonly initialTtlMs?: number | undefined;
}

/** Options of `patch`. Without `ttlMs` or `expiresAt`, an existing key keeps its expiry time. */
export type PatchOptions = Omit<IncrementOptions, "context" | "resolve"> &
  Pick<Conditions, "ifPresent">;

/**
 * Some fields of the value type `V`, for a `patch`. `null` removes a field. Any field is allowed if
 * `V` is unknown, text or bytes.
 */
export type PatchFields<V> = unknown extends V
  ? Readonly<Record<string, unknown>>
  : V extends string | Uint8Array
    ? Readonly<Record<string, unknown>>
    : V extends object
      ? { readonly [F in keyof V]?: Exclude<V[F], undefined> | null }
      : never;

/** Options of `expire` and `deleteMany`, which read each key and then write it. */
export type ReadWriteOptions = ReadOptions & Pick<PutOptions, "w">;

export interface ClearOptions extends ReadWriteOptions, KeyBounds {
  /** Deletes only keys that start with these bytes. Default: all keys of the bucket. */
  readonly prefix?: BytesInput | undefined;
}

/** One write of a batch. Its options `O` override the options of the call. */
export type WriteEntry<V = Uint8Array, O = PutOptions> =
  | readonly [key: BytesInput, value: ValueInput<V>, options?: O | undefined]
  | ({ readonly key: BytesInput; readonly value: ValueInput<V> } & O);

/** The outcome of one write of a batch. `key` is as the caller passed it. Only a delete has `existed`. */
export type WriteResult =
  | ({ readonly key: BytesInput; readonly ok: true } & Stored & Partial<Deleted>)
  | {
      readonly key: BytesInput;
      readonly ok: false;
      readonly error: Error & { readonly code: ClusterCode; readonly applied: Applied };
    };

export interface SiblingInput<V = Uint8Array> {
  /**
   * The value of one sibling. `putSiblings` stores several of them under one key, as concurrent
   * values.
   */
  readonly value: ValueInput<V>;
  /** The expiry time in milliseconds since 1970. Default: never. */
  readonly expiresAt?: number | undefined;
}

export type PutSiblingsOptions = Omit<PutOptions, "ttlMs" | "expiresAt">;

export interface DeleteOptions
  extends CallOptions,
    Pick<ReadOptions, "onDegraded">,
    Pick<Conditions, "ifVersion"> {
  /**
   * The context that an earlier read of the key returned. Only the values which that read saw are
   * deleted. Default: read the key and delete all values.
   */
  readonly context?: Context | undefined;
  /**
   * A delete without a context first reads the key. This is how many nodes must answer that read: 1
   * to n. Default: the bucket's setting, or else the cluster's.
   */
  readonly r?: number | undefined;
  /**
   * How many nodes must acknowledge the delete: 1 to n. Default: the bucket's setting, or else the
   * cluster's.
   */
  readonly w?: number | undefined;
}

/** The result of a read: the key's current values and their causal context. */
export interface Found<V = Uint8Array> {
  /** The key's values: none if it is absent or deleted, several after concurrent writes. */
  readonly values: readonly V[];
  /**
   * The context of this read. Pass it to the next write of the key, so that the write replaces the
   * values that this read saw. Set even if the key is absent.
   */
  readonly context: Context;
  /**
   * The key's only value, or the resolver's merge of its siblings. Undefined if the key is absent.
   * Siblings with equal bytes count as one value. Accessing it throws CONFLICT if siblings differ
   * and no resolver merged them. `JSON.stringify`, a spread and `console.log` then omit it.
   */
  readonly value: V | undefined;
  /**
   * In a consistent bucket, an opaque string that identifies the value. Pass it as `ifVersion` to
   * write only if the key has not changed. Undefined if the key is absent.
   */
  readonly version?: string | undefined;
  /**
   * True if the read may have missed values, in one of three cases: no owner with a complete copy of
   * the key's partition replied, fewer than r such owners replied and the read found no value, or an
   * owner replied that the key's siblings are too large to merge.
   */
  readonly degraded?: boolean | undefined;
  /**
   * For each element of `values`: when it was written (`time`, by the clock of the node that
   * coordinated the write), and its writer's ID in the key's vector clock (`actor`).
   */
  readonly written: readonly { readonly time: number; readonly actor: string }[];
  /** The expiry time of each value in milliseconds since 1970, or Infinity for no expiry. */
  readonly expiries?: readonly number[] | undefined;
  /** The steps and timings of the request as JSON, if the `trace` option was set. */
  readonly trace?: string | undefined;
}

/** The result of a successful write or delete. */
export interface Stored {
  /**
   * The context to pass to the next write of this key, so that it replaces this write and the
   * values that this write replaced.
   */
  readonly context: Context;
  /** The number of replicas that had acknowledged the write when the coordinator replied. */
  readonly acks: number;
  /**
   * In a consistent bucket, the version of this write: an opaque string that sorts after the key's
   * earlier versions. Undefined after a delete of an absent key, and for a `patch` call that the
   * client combined with a later `patch` of the key into one write.
   */
  readonly version?: string | undefined;
  /**
   * True if the call read the key first, and too few of the key's owners answered that read. The
   * write is stored, but values on unreachable owners were not replaced or deleted, and will return
   * with those owners. Repeat the call then, or pass `strict` to fail while owners are down.
   */
  readonly degraded?: boolean | undefined;
  /** The steps and timings of the request as JSON, if the `trace` option was set. */
  readonly trace?: string | undefined;
}

/** The result of `delete`. */
export interface Deleted extends Stored {
  /**
   * Whether the key had a value before the delete. In a consistent bucket this is exact: of several
   * concurrent deletes, only one gets true. In an ordinary bucket it can be wrong after a retry or
   * while owners are unreachable, and it is undefined for a delete with a context.
   */
  readonly existed: boolean | undefined;
}

/** The result of `update`. */
export interface Updated<V = Uint8Array> extends Stored {
  /**
   * The value that `update` stored, which is the last result of your function. Undefined if the
   * function deleted the key.
   */
  readonly value: V | undefined;
}

export interface ScanOptions {
  /** Returns only keys that start with these bytes. Default: all keys. */
  readonly prefix?: BytesInput | undefined;
  /** Maximum number of keys to return. Default: Infinity. */
  readonly limit?: number | undefined;
  /**
   * How many owners of each partition must reply. Fails with QUORUM_UNAVAILABLE if a partition has fewer.
   * A consistent bucket always needs a majority. Default: the bucket's `r`.
   */
  readonly r?: number | undefined;
  /** Timeout for each page of results, not for the whole scan. Default: the client's timeout. */
  readonly timeoutMs?: number | undefined;
  /** Aborting the signal ends the scan with ABORTED. */
  readonly signal?: AbortSignal | undefined;
}

/** Bounds on keys, which compare bytewise. They combine with `prefix`. */
export interface KeyBounds {
  /** Selects only keys that sort after this one. Ignored if `gte` is set. */
  readonly gt?: BytesInput | undefined;
  /** Selects only this key and the keys that sort after it. */
  readonly gte?: BytesInput | undefined;
  /** Selects only keys that sort before this one. Ignored if `lte` is set. */
  readonly lt?: BytesInput | undefined;
  /** Selects only this key and the keys that sort before it. */
  readonly lte?: BytesInput | undefined;
}

export interface CountOptions extends ScanOptions, KeyBounds, RowReadOptions {
  /** Counts only keys that start with these bytes. Default: all keys of the bucket. */
  readonly prefix?: BytesInput | undefined;
  /** Stops counting keys when the count reaches this number. Default: Infinity. */
  readonly limit?: number | undefined;
}

export interface OrderedScanOptions extends ScanOptions, KeyBounds {
  /** Returns the keys in descending order. Default: false. */
  readonly reverse?: boolean | undefined;
}

/** The options of a row read: a listing within one partition key of a bucket whose name ends in `@rows`. */
export interface RowReadOptions {
  /**
   * Counts only the replies of owners, so that the listing fails instead of being degraded. Any listing
   * that is no row read then fails with INVALID_ARGUMENT. Default: false.
   */
  readonly strict?: boolean | undefined;
  /**
   * Called once if the listing may lack rows, because too few of their owners answered. It receives the
   * partition key and its `/`, such as `channel:42/`, in the key encoding of the listing. If it throws,
   * the listing fails with that error.
   */
  readonly onDegraded?: ((prefix: BytesInput) => void) | undefined;
}

export interface KeyScanOptions<K extends KeyEncoding = "view">
  extends OrderedScanOptions,
    RowReadOptions {
  /**
   * Continues where an earlier scan stopped. Pass that scan's `cursor` property, and use the same
   * bucket, key range and direction.
   */
  readonly cursor?: string | undefined;
  /**
   * Whether the scan yields keys as strings (`utf8`) or as Uint8Array (`view`). Default: the
   * encoding passed to `client.bucket()` or `connect()`.
   */
  readonly keyEncoding?: K | undefined;
}

export interface EntryScanOptions<K extends KeyEncoding = "view"> extends KeyScanOptions<K> {
  /**
   * Whether the scan returns values as well as keys. With `false`, which a separate overload of
   * `scan` accepts, it yields undefined in place of each key's values. Default: true.
   */
  readonly values?: true | undefined;
}

/** A running scan. It can be iterated once. */
export type ResumableScan<T> = AsyncIterable<T> & {
  /** The position after the last yielded key. Undefined once the scan has ended, if no key follows. */
  readonly cursor: string | undefined;
  /** Returns the remaining items. */
  toArray(): Promise<T[]>;
};

/** Selects the keys of a watch, with exactly one of `key`, `keys` and `prefix`. */
export interface WatchOptions {
  /** Watches this one key. Pass one of `key`, `keys` and `prefix`. */
  readonly key?: BytesInput | undefined;
  /** Watches these 1 to 1,000 keys. */
  readonly keys?: readonly BytesInput[] | undefined;
  /** Watches the keys that start with these bytes, or all keys for `""`. */
  readonly prefix?: BytesInput | undefined;
  /**
   * Delivers only changes. Otherwise a watch also delivers the keys' current values when it starts,
   * and when it starts over after missing changes (a `reset` event). Default: false.
   */
  readonly changesOnly?: boolean | undefined;
  /**
   * Continues where an earlier watch stopped. Pass that watch's `cursor` property, and use the same
   * bucket and keys or prefix.
   */
  readonly cursor?: string | undefined;
  /** Aborting the signal ends the watch with ABORTED. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * After `reset`, forget all keys: the current state follows, and then `ready`. A `put` has the fields
 * of a `get`. `delete` also reports an expiry. After `stale`, changes may be missing until `ready`.
 */
export type WatchEvent<V = Uint8Array, K = Uint8Array> =
  | { readonly type: "reset" | "ready" }
  | (Found<V> & {
      readonly type: "put";
      readonly key: K;
      readonly value: V;
      readonly expiresAt?: number;
    })
  | { readonly type: "delete"; readonly key: K }
  | { readonly type: "stale"; readonly code: string };

/** A watch starts when it is first iterated. `break` or `return()` ends it. */
export interface Watch<V = Uint8Array, K = Uint8Array> extends AsyncDisposable {
  /**
   * The watch's current position. Pass it to a later watch to resume after the events yielded so
   * far. Undefined while the watch starts over after missing changes, which lasts from a `reset`
   * event until the next `ready` event.
   */
  readonly cursor: string | undefined;
  next(): Promise<IteratorResult<WatchEvent<V, K>, undefined>>;
  return(): Promise<IteratorResult<WatchEvent<V, K>, undefined>>;
  [Symbol.asyncIterator](): Watch<V, K>;
}

export type AtomicOptions = Pick<CallOptions, "timeoutMs" | "signal">;

/**
 * One operation of `atomic`. It sees the effects of the earlier ones. As in `set`, an `ifVersion` that
 * is undefined requires an absent key. A `check` needs a condition. `by` defaults to 1. The `key` of an `append` is its log's name.
 */
export type AtomicOperation<V = Uint8Array> = { readonly key: BytesInput } & (
  | { readonly type: "get" }
  | ({ readonly type: "check" } & Conditions)
  | ({
      readonly type: "set";
      readonly value: ValueInput<V>;
      readonly ttlMs?: number | undefined;
      readonly expiresAt?: number | undefined;
    } & Conditions)
  | ({ readonly type: "delete" } & Omit<Conditions, "ifAbsent">)
  | ({ readonly type: "patch"; readonly fields: PatchFields<V> } & Omit<Conditions, "ifAbsent"> &
      Pick<IncrementOptions, "initialTtlMs" | "ttlMs" | "expiresAt">)
  | { readonly type: "expire"; readonly ttlMs: number }
  | {
      readonly type: "append";
      readonly value: ValueInput<V>;
      readonly ttlMs?: number | undefined;
      readonly expiresAt?: number | undefined;
    }
  | ({ readonly type: "increment"; readonly by?: number | undefined } & Pick<
      IncrementOptions,
      "initialTtlMs" | "ttlMs" | "expiresAt"
    >)
);

/**
 * An operation of `atomic` with its own `valueEncoding`. Its value need not have the type of the
 * bucket's values, so one transaction can write a record and its index entry. An `increment` needs
 * one only if the call has a custom encoding.
 */
export type EncodedAtomicOperation =
  | (Extract<AtomicOperation, { type: "get" }> & EncodingOption)
  | (Extract<AtomicOperation, { type: "increment" | "patch" }> &
      EncodingOption<"json" | "structured">)
  | (Extract<AtomicOperation, { type: "set" | "append" }> &
      EncodingOption<"view" | "buffer" | "utf8">)
  | (Extract<AtomicOperation<unknown>, { type: "set" | "append" }> &
      EncodingOption<"json" | "structured" | CustomEncoding<unknown>>);

/** The result of each type of operation. `value` and `version` are undefined for an absent key. */
export interface AtomicResultByType<V = Uint8Array> {
  /** A transaction's `get` returns the key's value and version, both undefined for an absent key. */
  readonly get: { readonly value: V | undefined; readonly version: string | undefined };
  /**
   * A transaction's `check` operation, which tests a condition on a key without writing it, returns
   * an empty object.
   */
  readonly check: Record<never, never>;
  /** A transaction's `set` returns the key's new version. */
  readonly set: { readonly version: string };
  /** A transaction's `delete` returns an empty object. */
  readonly delete: Record<never, never>;
  /** A transaction's `increment` returns the counter's new total and version. */
  readonly increment: { readonly value: number; readonly version: string };
  /** A transaction's `patch` returns the key's new version, or undefined if it only removed fields of an absent key. */
  readonly patch: { readonly version: string | undefined };
  /** A transaction's `expire` returns whether the key had a value, and if so, its new version. */
  readonly expire: { readonly existed: boolean; readonly version: string | undefined };
  /** A transaction's `append` returns the number of the log's new entry. */
  readonly append: { readonly number: number };
}

/** One result for each operation in `O`. */
export type AtomicResults<O extends readonly Pick<AtomicOperation, "type">[], V = Uint8Array> = {
  -readonly [I in keyof O]: AtomicResultByType<
    O[I] extends EncodingOption<infer E> ? DecodedValue<E> : V
  >[O[I]["type"]];
};

export interface ExportOptions extends OrderedScanOptions {
  /**
   * The name of the bucket to export. Default: the unnamed bucket, which a client uses unless it
   * selects another.
   */
  readonly bucket?: string | undefined;
  /**
   * Exports all buckets, including those that were written to without `createBucket`. Keys come in
   * the order of their hashes, not sorted. Not allowed with `bucket`, `reverse` or a key bound such
   * as `gte`.
   */
  readonly allBuckets?: boolean | undefined;
  /**
   * With `allBuckets`: reads every owner in every data centre instead of a read quorum. Fails with
   * QUORUM_UNAVAILABLE if an owner is down, or is still copying lost data back from other nodes.
   * Default: false.
   */
  readonly allOwners?: boolean | undefined;
  /**
   * Exports the consistent buckets as they were at one instant, so that no transaction appears in
   * part. Those buckets come first, each in key order. The client's access token must not be
   * limited to key prefixes. The nodes keep the snapshot until your loop over the entries ends. If
   * they cannot take it, the client retries for `timeoutMs`, at most 30 s. Default: false.
   */
  readonly snapshot?: boolean | SnapshotOptions | undefined;
}

export interface SnapshotOptions {
  /**
   * Called when the export's snapshot has been taken, before the first entry, with its time in Unix
   * milliseconds and the buckets that it covers. Not called if no consistent bucket is exported.
   */
  readonly onTaken?: ((snapshot: { time: number; buckets: string[] }) => void) | undefined;
  /**
   * Called if the nodes cannot take the export's snapshot, or lose it during the export. Unless the
   * function throws, the export continues with current values. Without this function, the export
   * fails, usually with SNAPSHOT_UNAVAILABLE.
   */
  readonly onUnavailable?: ((error: ClusterError) => void) | undefined;
}

export interface ExportedEntry {
  /** The name of the key's bucket, or "" for the default bucket. */
  readonly bucket: string;
  /** The key's bytes. */
  readonly key: Uint8Array;
  /** The key's unmerged values, oldest first, which is the order that `putSiblings` expects. */
  readonly siblings: readonly ExportedSibling[];
}

export interface ExportedSibling {
  /** The bytes of one of the key's values. */
  readonly value: Uint8Array;
  /** The expiry time in Unix milliseconds, or undefined if the value never expires. */
  readonly expiresAt: number | undefined;
  /** The write time in Unix milliseconds. */
  readonly time: number;
  /** The ID of the value's writer in the key's vector clock. */
  readonly actor: string;
}

/**
 * Operations on the keys of one bucket. Values have the type `V`, and scans yield keys of type `K`.
 * Every call that reads or writes values also takes a `valueEncoding`, and a type argument that is
 * not verified, as in `get<Todo>(key)`.
 */
export interface Bucket<V = Uint8Array, K = Uint8Array> extends Transactional<V> {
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
  set<T extends V = V>(
    key: BytesInput,
    value: NoInfer<ValueInput<T>>,
    options?: SetOptions,
  ): Promise<Stored>;
  get(key: BytesInput, options: ReadOptions & NumberOption): Promise<Found<number>>;
  get<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    key: BytesInput,
    options: GetOptions<ValueOf<T, E>> & EncodingOption<E>,
  ): Promise<Found<ValueOf<T, E>>>;
  get<T extends V = V>(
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
  put<T extends V = V>(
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
  setMany<T extends V = V>(
    entries: Iterable<WriteEntry<NoInfer<T>, SetOptions>>,
    options?: Omit<SetOptions, "ifVersion" | "ifPresent">,
  ): Promise<WriteResult[]>;
  putMany<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    entries: Iterable<WriteEntry<ValueOf<T, E>>>,
    options: Omit<PutOptions, "context"> & EncodingOption<E>,
  ): Promise<WriteResult[]>;
  /** Like `setMany`, but calls `put`. Each entry can have its own `context`. */
  putMany<T extends V = V>(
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
  modify<T extends V = V>(
    key: BytesInput,
    fn: ReplaceFunction<NoInfer<T>>,
    options?: ModifyOptions<NoInfer<T>>,
  ): Promise<NoInfer<T>>;
  modify<T extends V = V>(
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
  update<T extends V = V>(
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
   * unless it passes `valueEncoding: "json"` or `"structured"`.
   */
  increment(
    key: BytesInput,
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
  patch<T extends V = V>(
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
  append<T extends V = V>(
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
  readLog<T extends V = V>(log: BytesInput, options?: ReadLogOptions): LogReader<NoInfer<T>>;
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
  putSiblings<T extends V = V>(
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
  getMany<T extends V = V>(
    keys: readonly BytesInput[],
    options?: GetOptions<NoInfer<T>>,
  ): Promise<Found<NoInfer<T>>[]>;
  /**
   * Reads several keys under one timeout. Returns the results in the order of `keys`, or rejects
   * with the first error. `as: "number"` returns the totals of counters.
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
  ): ResumableScan<[key: Uint8Array, found: Found<ValueOf<T, E>>]>;
  scan<T = unknown, E extends ValueEncoding = EncodingFor<T>>(
    options: EntryScanOptions<KeyEncodingFor<K>> & EncodingOption<E>,
  ): ResumableScan<[key: K, found: Found<ValueOf<T, E>>]>;
  scan<T extends V = V>(
    options: EntryScanOptions<"utf8"> & KeyEncodingOption<"utf8">,
  ): ResumableScan<[key: string, found: Found<NoInfer<T>>]>;
  scan<T extends V = V>(
    options: EntryScanOptions & KeyEncodingOption<"view">,
  ): ResumableScan<[key: Uint8Array, found: Found<NoInfer<T>>]>;
  scan<T extends V = V>(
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
  watch<T extends V = V>(
    options: WatchOptions & KeyEncodingOption<"utf8">,
  ): Watch<NoInfer<T>, string>;
  watch<T extends V = V>(options: WatchOptions & KeyEncodingOption<"view">): Watch<NoInfer<T>>;
  watch<T extends V = V>(options: WatchOptions): Watch<NoInfer<T>, K>;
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
export interface Client<V = Uint8Array, K = Uint8Array> extends Bucket<V, K>, AsyncDisposable {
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
  bucket<T extends V = V>(
    name: string,
    options: BucketOptions & KeyEncodingOption<"utf8">,
  ): NamedBucket<T, string>;
  bucket<T extends V = V>(
    name: string,
    options: BucketOptions & KeyEncodingOption<"view">,
  ): NamedBucket<T>;
  bucket<T extends V = V>(name: string, options?: BucketOptions): NamedBucket<T, K>;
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
   * Like `scan`, but yields every sibling with its expiry time. With `allBuckets`, the export fails
   * with FORBIDDEN if the access token is limited to key prefixes.
   */
  exportEntries(options?: ExportOptions): AsyncIterable<ExportedEntry>;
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

export interface NamedBucket<V = Uint8Array, K = Uint8Array> extends Bucket<V, K> {
  /** Like `Client.session`, for this bucket. Use the session's token with this bucket only. */
  session(token?: string): Session<V, K>;
}

export interface Session<V = Uint8Array, K = Uint8Array> extends Bucket<V, K> {
  /**
   * A base64url string that records what this read-your-writes session has read and written. Pass
   * it to `client.session()` to continue the session, for example in another process.
   */
  readonly token: string;
}
