/**
 * Public types of the cluster client.
 *
 * Keys and values are bytes, and strings are encoded as UTF-8. A key has 1 to 1,024 bytes and a
 * value at most 1 MiB. A failed call rejects with a `ClusterError`. Its `applied` field says
 * whether a write took effect. A key or value of the wrong type causes a `TypeError`.
 */
import type { BucketRecord } from "../core/ring/ring-state.ts";
import type { Context } from "./context.ts";

/** A UTF-8 string or bytes. Bytes are copied before the call returns, so buffers can be reused. */
export type BytesInput = string | Uint8Array;

export interface ConnectOptions {
  /**
   * `aware` (default) sends each request directly to an owner of the key. `any` sends it to any
   * node, which forwards it.
   */
  readonly routing?: "aware" | "any" | undefined;
  /**
   * The data centre to use while one of its nodes is reachable. Default: the one with the lowest
   * latency. Writes replicate to other data centres asynchronously.
   */
  readonly dc?: string | undefined;
  /** Timeout of `connect` and default timeout of each call: 10 to 60,000 ms. Default: 5,000. */
  readonly timeoutMs?: number | undefined;
  /** Maximum number of pending calls. Further calls fail with OVERLOADED. Default: 32,768. */
  readonly requestsMax?: number | undefined;
  /** Access token, if the nodes require one. The token is sent unencrypted unless `tls` is set. */
  readonly token?: string | undefined;
  /** Enables TLS. `true` verifies nodes against the system's CAs. Default: no TLS. */
  readonly tls?: true | TlsOptions | undefined;
  /** Whether to send a copy of an unusually slow request to a second node. Default: true. */
  readonly hedge?: boolean | undefined;
}

/** Certificates and keys are the contents of PEM files, such as those that `kvctl cert` creates. */
export interface TlsOptions {
  /** CA certificates for verifying nodes. Default: the system's CAs. */
  readonly ca?: BytesInput | undefined;
  /** Client certificate for mutual TLS. Requires its private key in `key`. */
  readonly cert?: BytesInput | undefined;
  /** The private key of `cert`. */
  readonly key?: BytesInput | undefined;
  /** Host name to verify node certificates against. Default: the host in the node's address. */
  readonly servername?: string | undefined;
}

export interface CallOptions {
  /** Timeout of the call, including retries: 10 to 60,000 ms. Default: the client's timeout. */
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

export interface GetOptions extends CallOptions {
  /**
   * Read quorum: 1 to n, capped at the number of nodes. Default: the bucket's setting, or else the
   * cluster's.
   */
  readonly r?: number | undefined;
  /**
   * Merges siblings into `found.value`, overriding the bucket's resolver. Called only if the key
   * has several values. `found.values` still lists all of them. `get` does not store the merged
   * value; use `update` for that.
   */
  readonly resolve?: ((values: Uint8Array[]) => BytesInput) | undefined;
}

export interface PutOptions extends CallOptions {
  /**
   * The causal context of an earlier read or write. The new value replaces the values that the
   * context covers. Without a context, existing values remain as siblings.
   */
  readonly context?: Context | undefined;
  /**
   * Write quorum: 1 to n, capped at the number of nodes. Default: the bucket's setting, or else the
   * cluster's.
   */
  readonly w?: number | undefined;
  /**
   * Time to live in milliseconds: above 0 and at most ten years, or Infinity for no expiry.
   * Default: the bucket's TTL, or else no expiry.
   */
  readonly ttlMs?: number | undefined;
  /**
   * The expiry time in milliseconds since 1970, or Infinity for never; an alternative to `ttlMs`.
   * The write fails with PROTOCOL_UNSUPPORTED until the cluster uses protocol 2.
   */
  readonly expiresAt?: number | undefined;
}

export interface SiblingInput {
  readonly value: BytesInput;
  /** The expiry time in milliseconds since 1970. Default: never. */
  readonly expiresAt?: number | undefined;
}

export type PutSiblingsOptions = Omit<PutOptions, "ttlMs" | "expiresAt">;

export interface DeleteOptions extends CallOptions {
  /** The causal context of the values to delete. Default: read the key and delete all values. */
  readonly context?: Context | undefined;
  /** Write quorum, as in `PutOptions.w`. */
  readonly w?: number | undefined;
}

/** The result of a read: the key's current values and their causal context. */
export interface Found {
  /** The key's values: none if it is absent or deleted, several after concurrent writes. */
  readonly values: readonly Uint8Array[];
  /** The causal context to pass to the next write of this key. Set even if the key is absent. */
  readonly context: Context;
  /**
   * The single or resolved value, or undefined if the key is absent. Accessing it throws CONFLICT
   * if there are siblings that no resolver merged.
   */
  readonly value: Uint8Array | undefined;
  /**
   * True if the read found nothing, but may have missed values because too few of the replies came
   * from replicas with complete data.
   */
  readonly degraded?: boolean | undefined;
  /** The write time and the writer ID of each value. Times come from the coordinator's clock. */
  readonly written: readonly { readonly time: number; readonly actor: string }[];
  /**
   * The expiry time of each value in milliseconds since 1970, or Infinity for no expiry. Undefined
   * if the `get` was served by a node that runs release 0.1.0.
   */
  readonly expiries?: readonly number[] | undefined;
  /** The request's timeline as JSON, if the `trace` option was set. */
  readonly trace?: string | undefined;
}

/** The result of a successful write or delete. */
export interface Stored {
  /**
   * The causal context for the next write. It covers this write and the values that it replaced.
   */
  readonly context: Context;
  /** The number of replicas that had acknowledged the write when the coordinator replied. */
  readonly acks: number;
  /** The request's timeline as JSON, if the `trace` option was set. */
  readonly trace?: string | undefined;
}

export interface ScanOptions {
  /** Returns only keys that start with these bytes. Default: all keys. */
  readonly prefix?: BytesInput | undefined;
  /** Maximum number of keys to return. Default: no limit. */
  readonly limit?: number | undefined;
  /** Timeout for each page of results, not for the whole scan. Default: the client's timeout. */
  readonly timeoutMs?: number | undefined;
  /** Aborting the signal ends the scan with ABORTED. */
  readonly signal?: AbortSignal | undefined;
}

export interface ExportOptions extends ScanOptions {
  /** The named bucket to read. Default: the default bucket. */
  readonly bucket?: string | undefined;
  /** Reads all buckets, including those used without `createBucket`. Not allowed with `bucket`. */
  readonly allBuckets?: boolean | undefined;
}

export interface ExportedEntry {
  /** The name of the key's bucket, or "" for the default bucket. */
  readonly bucket: string;
  readonly key: Uint8Array;
  /** The key's unmerged values, oldest first, which is the order that `putSiblings` expects. */
  readonly siblings: readonly ExportedSibling[];
}

export interface ExportedSibling {
  readonly value: Uint8Array;
  /** The expiry time in Unix milliseconds, or undefined if the value never expires. */
  readonly expiresAt: number | undefined;
  /** The write time in Unix milliseconds. `actor` is the ID of the writer. */
  readonly time: number;
  readonly actor: string;
}

/** Operations on the keys of one bucket. */
export interface Bucket {
  /**
   * Reads a key. An absent key is not an error: its `values` are empty. Rejects with
   * QUORUM_UNAVAILABLE or READ_TIMEOUT if too few replicas reply.
   */
  get(key: BytesInput, options?: GetOptions): Promise<Found>;
  /**
   * Writes a value of up to 1 MiB. Pass `options.context` to replace the values of an earlier read.
   * Rejects with QUORUM_UNAVAILABLE or WRITE_TIMEOUT if too few replicas acknowledge it, and with
   * TOO_MANY_SIBLINGS if the key would exceed a sibling limit.
   */
  put(key: BytesInput, object: BytesInput, options?: PutOptions): Promise<Stored>;
  /** Deletes the values that `options.context` covers. Concurrently written values survive. */
  delete(key: BytesInput, options?: DeleteOptions): Promise<Stored>;
  /**
   * Reads the key, passes its values to `merge` and writes the result. The key keeps its expiry
   * time unless the options set one.
   *
   * The change is applied exactly once if a resolver applies (the `resolve` option or the
   * bucket's), or if the result is a built-in CRDT. With a resolver, `merge` receives at most one
   * value. The `lww` resolver keeps only one of several concurrent updates.
   *
   * Otherwise `update` repeats until no sibling is left, so `merge` may run again on its own result
   * and must be idempotent. It rejects with CONFLICT after 16 rounds.
   */
  update(
    key: BytesInput,
    merge: (values: Uint8Array[]) => BytesInput,
    options?: GetOptions & PutOptions,
  ): Promise<Stored>;
  /**
   * Adds the integer `by` (default 1) to the key's PN-Counter, exactly once, and returns the new
   * total. Concurrent calls may return the same total. An absent key counts as 0. Rejects with
   * INVALID_ARGUMENT if the value is not a PN-Counter, the bucket uses `lww`, or `resolve` is set.
   * The stored counter grows by about 20 bytes per client.
   */
  increment(key: BytesInput, by?: number, options?: GetOptions & PutOptions): Promise<number>;
  /**
   * Atomically writes up to 512 values, 16 MiB in total, as siblings of each other, oldest first.
   * The bucket's TTL does not apply. The returned context covers the last value only. Rejects with
   * PROTOCOL_UNSUPPORTED until the cluster uses protocol 2.
   */
  putSiblings(
    key: BytesInput,
    siblings: readonly SiblingInput[],
    options?: PutSiblingsOptions,
  ): Promise<Stored>;
  /**
   * Reads several keys under one timeout. Returns the results in the order of `keys`, or rejects
   * with the first error.
   */
  getMany(keys: readonly BytesInput[], options?: GetOptions): Promise<Found[]>;
  /**
   * Yields every key once, in token order rather than key order. A scan is not a snapshot. Its
   * results have empty contexts, so `get` a key before overwriting it.
   */
  scan(options?: ScanOptions): AsyncIterable<[key: Uint8Array, found: Found]>;
}

/** Defaults for calls on a named bucket. The options of a call override them. */
export interface BucketProperties {
  /** Read quorum: 1 to n, or 0 (default) for the cluster's setting. */
  readonly r?: number | undefined;
  /** Write quorum: 1 to n, or 0 (default) for the cluster's setting. */
  readonly w?: number | undefined;
  /** How reads merge siblings. `siblings` (default) leaves merging to the caller. */
  readonly resolver?: BucketRecord["resolver"] | undefined;
  /**
   * Time to live of new values in milliseconds; 0 (default) or Infinity for no expiry. A change
   * does not affect existing values.
   */
  readonly ttlMs?: number | undefined;
}

export interface Client extends Bucket, AsyncDisposable {
  /**
   * Returns a handle to a named bucket. Calling `createBucket` first is optional. Throws
   * INVALID_ARGUMENT if `name` is invalid, for example empty or over 64 bytes.
   */
  bucket(name: string): NamedBucket;
  /**
   * Creates a bucket, and resolves once every reachable live node uses its properties. Rejects with
   * BUCKET_EXISTS if the bucket exists with different properties. A bucket cannot be removed.
   */
  createBucket(name: string, properties?: BucketProperties, options?: CallOptions): Promise<void>;
  /**
   * Changes only the given properties. Rejects with BUCKET_UNKNOWN unless `createBucket` has
   * created the bucket.
   */
  setBucket(name: string, properties: BucketProperties, options?: CallOptions): Promise<void>;
  /** Lists the created buckets and their properties, sorted by name. */
  buckets(options?: CallOptions): Promise<readonly BucketRecord[]>;
  /**
   * Like `scan`, but yields every sibling with its expiry time. With `allBuckets`, the export fails
   * with FORBIDDEN if the access token is limited to key prefixes, and with PROTOCOL_UNSUPPORTED if
   * the coordinator runs release 0.1.0.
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
  session(token?: string): Session;
  /** Runs an admin command, such as `status`, `ring` or `locate`, and returns its parsed reply. */
  admin(name: string, args?: object, options?: CallOptions): Promise<unknown>;
  /** Closes all connections. Pending and later calls reject with CLOSED. Idempotent. */
  close(): Promise<void>;
}

export interface NamedBucket extends Bucket {
  /** Like `Client.session`, for this bucket. Use the session's token with this bucket only. */
  session(token?: string): Session;
}

export interface Session extends Bucket {
  /** The session's state as base64url. Pass it to `session` to resume the session. */
  readonly token: string;
}
