/**
 * Keys and their ring positions. The token is the first 64 bits of MD5(key), or of MD5(bucket, zero
 * byte, key) in a named bucket. Its top bits select the partition.
 */

import { toBinary } from "./binary.ts";
import type { Partition } from "./ids.ts";
import { keyBytesMax } from "./limits.ts";
import { md5First64 } from "./md5.ts";
import { memoize } from "./memoize.ts";

export interface Key {
  /** "" is the default bucket. */
  readonly bucket: string;
  readonly bytes: Uint8Array;
  /** The token, as two unsigned 32-bit halves. */
  readonly high: number;
  readonly low: number;
}

const encoder = new TextEncoder();
const emptyBytes = new Uint8Array(0);
const tokenPrefixOf = memoize((bucket) => encoder.encode(`${bucket}\0`));

export function keyOf(bucket: string, bytes: Uint8Array): Key {
  const prefix = bucket === "" ? emptyBytes : tokenPrefixOf(bucket);
  const { high, low } = md5First64(prefix, bytes);
  return { bucket, bytes, high, low };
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
 * another node, but kept its token. No request can read or delete such a copy, so scans omit it.
 */
export function hasOwnToken(key: Key): boolean {
  if (key === lastKeyWithOwnToken) return true;
  const { high, low } = keyOf(key.bucket, key.bytes);
  if (high !== key.high || low !== key.low) return false;
  lastKeyWithOwnToken = key;
  return true;
}

/** A delete checks its key three times, and each check would compute an MD5 hash. */
let lastKeyWithOwnToken: Key | undefined;
