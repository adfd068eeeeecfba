/** Public types of the arguments, options and results of calls. The package exports every type of this file. */

import type { DELETE } from "../../native-free-engine/base/modify.ts";
import type {
  CustomEncoding,
  DecodedValue,
  KeyEncoding,
  ValueEncoding,
  ValueInput,
} from "../../native-free-engine/base/value-encoding.ts";
import type { Context } from "../calls/context.ts";
import type { ResolverName } from "../calls/resolvers.ts";
import type { Applied, ClusterCode, ClusterError } from "../errors.ts";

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
  | (Uint8Array<ArrayBuffer> extends T ? "view" : never)
  | (Buffer<ArrayBuffer> extends T ? "buffer" : never);

/** The value type under encoding `E`. For `json` and `structured` it is the caller's `T`, which is not verified. */
export type ValueOf<T, E> = E extends "json" | "structured" ? T : DecodedValue<E>;

/** The key type that a scan yields under key encoding `K`. */
export type KeyOf<K> = K extends "utf8" ? string : Uint8Array<ArrayBuffer>;

/** A built-in resolver, by name (`"lww"`) or by value (`resolvers.lww`). `siblings` merges nothing. */
export type BuiltInResolver = ResolverName | "siblings" | { readonly resolverName: ResolverName };

/**
 * Merges a key's siblings into one value. It is declared as a method, whose parameter TypeScript compares in both
 * directions, so that a client that returns `Buffer<ArrayBuffer>` is also a `Client<Buffer>`.
 */
export type ResolveFunction<V> = { resolve(values: V[]): ValueInput<V> }["resolve"];

/** Computes a key's new value from its current values. `DELETE` or undefined deletes the key. */
export type UpdateFunction<V = Uint8Array<ArrayBuffer>> = (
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
  /** Host name or IP address to verify node certificates against. Default: each node's own host. */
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
  /**
   * Returns a timeline of the request in the result's `trace`. In a consistent bucket, the result then
   * waits up to 1 s for the replicas outside the majority. Default: false.
   */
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

export interface GetOptions<V = Uint8Array<ArrayBuffer>> extends ReadOptions {
  /**
   * Merges siblings into `found.value`, overriding the bucket's resolver. Called only if the key
   * has several values. `found.values` still lists all of them. `get` does not store the merged
   * value; use `update` for that.
   */
  readonly resolve?: ResolveFunction<V> | BuiltInResolver | undefined;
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
export type ModifyOptions<V = Uint8Array<ArrayBuffer>> = GetOptions<V> &
  Omit<PutOptions, "context">;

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
 * Some fields of the value type `V`, for a `patch`. `null` removes a field, so only an optional field or
 * an entry of a record accepts it. Any field is allowed if `V` is unknown, text or bytes.
 */
export type PatchFields<V> = unknown extends V
  ? Readonly<Record<string, unknown>>
  : V extends string | Uint8Array
    ? Readonly<Record<string, unknown>>
    : V extends object
      ? {
          readonly [F in keyof V]?:
            | Exclude<V[F], undefined | null>
            | (Record<never, never> extends Pick<V, F> ? null : never);
        }
      : never;

/**
 * The key of an `increment` among values of the type `V`. If `V` cannot be a number, text or bytes, the
 * type is a message that no key matches, so that the call does not compile.
 */
export type CounterKey<V> = V extends number | BytesInput
  ? BytesInput
  : V extends object | boolean | bigint | null | undefined
    ? "increment needs a view of numbers, such as prefix<number>()"
    : BytesInput;

/** Options of `expire` and `deleteMany`, which read each key and then write it. */
export type ReadWriteOptions = ReadOptions & Pick<PutOptions, "w">;

export interface ClearOptions extends ReadWriteOptions, KeyBounds {
  /** Deletes only keys that start with these bytes. Default: all keys of the bucket. */
  readonly prefix?: BytesInput | undefined;
}

/** One write of a batch. Its options `O` override the options of the call. */
export type WriteEntry<V = Uint8Array<ArrayBuffer>, O = PutOptions> =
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

export interface SiblingInput<V = Uint8Array<ArrayBuffer>> {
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
export interface Found<V = Uint8Array<ArrayBuffer>> {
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
export interface Updated<V = Uint8Array<ArrayBuffer>> extends Stored {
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
   * Continues where an earlier scan stopped. Pass the `cursor` of that scan or of its error, and use the
   * same bucket, key range and direction.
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
export type ResumableScan<T> = AsyncIterable<T> &
  AsyncDisposable & {
    /**
     * The position after the last yielded key. Undefined once the scan has ended, if no key follows. Reading
     * it throws INVALID_ARGUMENT before the iteration starts, and while `toArray` is pending.
     */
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
   * Continues where an earlier watch stopped. Pass the `cursor` of that watch or of its error, and use
   * the same bucket and keys or prefix.
   */
  readonly cursor?: string | undefined;
  /** Aborting the signal ends the watch with ABORTED. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * After `reset`, forget all keys: the current state follows, and then `ready`. A `put` has the fields
 * of a `get`. `delete` also reports an expiry. After `stale`, changes may be missing until `ready`.
 */
export type WatchEvent<V = Uint8Array<ArrayBuffer>, K = Uint8Array<ArrayBuffer>> =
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
export interface Watch<V = Uint8Array<ArrayBuffer>, K = Uint8Array<ArrayBuffer>>
  extends AsyncDisposable {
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
export type AtomicOperation<V = Uint8Array<ArrayBuffer>> = { readonly key: BytesInput } & (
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
export interface AtomicResultByType<V = Uint8Array<ArrayBuffer>> {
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
export type AtomicResults<
  O extends readonly Pick<AtomicOperation, "type">[],
  V = Uint8Array<ArrayBuffer>,
> = {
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
   * Exports all buckets, including those that were written to without `createBucket`. The order
   * of the keys is not defined. Not allowed with `bucket`, `reverse` or a key bound such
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
   * they cannot take it, the client retries for `timeoutMs`, at most 30 s, and then rejects. Pass
   * false to read current values instead. Ordinary buckets never need a snapshot. Default: true.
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
  readonly key: Uint8Array<ArrayBuffer>;
  /** The key's unmerged values, oldest first, which is the order that `putSiblings` expects. */
  readonly siblings: readonly ExportedSibling[];
}

export interface ExportedSibling {
  /** The bytes of one of the key's values. */
  readonly value: Uint8Array<ArrayBuffer>;
  /** The expiry time in Unix milliseconds, or undefined if the value never expires. */
  readonly expiresAt: number | undefined;
  /** The write time in Unix milliseconds. */
  readonly time: number;
  /** The ID of the value's writer in the key's vector clock. */
  readonly actor: string;
}
