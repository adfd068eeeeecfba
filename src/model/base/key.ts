/**
 * Keys and their ring positions. The token is the first 64 bits of MD5(key), or of MD5(bucket, zero
 * byte, key) in a named bucket. Its top bits select the partition.
 *
 * In a row bucket (rows.ts), the top 12 bits are those of the partition key's hash. The other bits still
 * depend on the whole key, so that the rows spread over Merkle leaves, and each has its own token.
 */

import { toBinary } from "./binary.ts";
import type { Partition } from "./ids.ts";
import { hasPrefix, type KeyRange } from "./key-range.ts";
import { keyBytesMax } from "./limits.ts";
import { md5First64 } from "./md5.ts";
import { memoize } from "./memoize.ts";
import { isRowBucket, partitionKeyLengthOf, partitionKeyMask, rowPrefixOf } from "./rows.ts";

export interface Key {
  /** "" is the default bucket. */
  readonly bucket: string;
  readonly bytes: Uint8Array;
  /** The token, as two unsigned 32-bit halves. */
  readonly high: number;
  readonly low: number;
}

const encoder = new TextEncoder();

interface BucketHashing {
  /** Precedes the key in the hashed bytes. */
  readonly prefix: Uint8Array;
  /** In a row bucket, the last partition key and the high word of its hash. Saves most rows a second hash. */
  readonly rows: { partitionKey: Uint8Array | undefined; high: number } | undefined;
}

/** Saves `hasOwnToken` a second MD5 hash of a key that was just hashed or checked. */
let lastKeyWithOwnToken: Key | undefined;

const defaultHashing: BucketHashing = { prefix: new Uint8Array(0), rows: undefined };
const hashingOf = memoize(
  (bucket): BucketHashing => ({
    prefix: encoder.encode(`${bucket}\0`),
    rows: isRowBucket(bucket) ? { partitionKey: undefined, high: 0 } : undefined,
  }),
);

export function keyOf(bucket: string, bytes: Uint8Array): Key {
  lastKeyWithOwnToken = hashKey(bucket, bytes);
  return lastKeyWithOwnToken;
}

function hashKey(bucket: string, bytes: Uint8Array): Key {
  const { prefix, rows } = bucket === "" ? defaultHashing : hashingOf(bucket);
  const { high, low } = md5First64(prefix, bytes);
  if (rows === undefined) return { bucket, bytes, high, low };
  const length = partitionKeyLengthOf(bytes);
  if (rows.partitionKey?.length !== length || !hasPrefix(bytes, rows.partitionKey)) {
    rows.partitionKey = Uint8Array.from(bytes.subarray(0, length));
    rows.high = md5First64(prefix, rows.partitionKey).high;
  }
  const rowHigh = (rows.high & partitionKeyMask) | (high & ~partitionKeyMask);
  // With the last bit inverted, no key that release 0.6.0 stored under such a name has its own token.
  return { bucket, bytes, high: rowHigh >>> 0, low: (low ^ 1) >>> 0 };
}

/** Returns a key in the partition of a row read, or undefined if a listing of the range is no row read. */
export function rowPositionOf(bucket: string, range: KeyRange): Key | undefined {
  const prefix = rowPrefixOf(bucket, range);
  return prefix && keyOf(bucket, prefix);
}

/**
 * A key that computes its token when that is first read, which saves a listing one MD5 hash for each key.
 * A spread of it has no token, so it must not reach a write.
 */
export class LazyKey implements Key {
  readonly bucket: string;
  readonly bytes: Uint8Array;
  #hashed: Key | undefined;

  constructor(bucket: string, bytes: Uint8Array) {
    this.bucket = bucket;
    this.bytes = bytes;
  }

  get high(): number {
    return this.#token.high;
  }

  get low(): number {
    return this.#token.low;
  }

  get #token(): Key {
    this.#hashed ??= keyOf(this.bucket, this.bytes);
    return this.#hashed;
  }
}

/** Returns the key's partition. The partition count is a power of two from 2 to 2^12. */
export function partitionOf(key: Pick<Key, "high">, partitions: number): Partition {
  return Math.floor(key.high / (4294967296 / partitions));
}

/** Converts a key to a string for use in a Map. `Reflect.apply` is twice as fast as a spread. */
export function toMapKey({ bucket, bytes }: Key): string {
  // A key that is not validated yet may exceed the limit on the arguments of a call.
  if (bytes.length > keyBytesMax) return `${bucket}\0${toBinary(bytes)}`;
  const text: string = Reflect.apply(String.fromCharCode, undefined, bytes);
  return `${bucket}\0${text}`;
}

export function isSameKey(a: Key, b: Key): boolean {
  if (a === b) return true;
  if (a.low !== b.low || a.high !== b.high || a.bucket !== b.bucket) return false;
  const length = a.bytes.length;
  if (length !== b.bytes.length) return false;
  for (let i = 0; i < length; i++) if (a.bytes[i] !== b.bytes[i]) return false;
  return true;
}

/**
 * Releases before 0.3.0 removed a leading U+FEFF from the bucket name when they copied a record to
 * another node, but kept its token. No request can read or delete such a copy, so scans omit it. The same
 * holds for the keys that release 0.6.0 stored under the name of a row bucket.
 */
export function hasOwnToken(key: Key): boolean {
  if (key === lastKeyWithOwnToken) return true;
  const { high, low } = hashKey(key.bucket, key.bytes);
  if (high !== key.high || low !== key.low) return false;
  lastKeyWithOwnToken = key;
  return true;
}

/** Whether release 0.6.0 stored the key under the name of a row bucket. */
export function isOldRowKey(key: Key): boolean {
  return isRowBucket(key.bucket) && !hasOwnToken(key);
}

/** Returns a key of a row bucket with the token that release 0.6.0 gives it. */
export function withWholeKeyToken({ bucket, bytes }: Pick<Key, "bucket" | "bytes">): Key {
  const { high, low } = md5First64(hashingOf(bucket).prefix, bytes);
  return { bucket, bytes, high, low };
}
