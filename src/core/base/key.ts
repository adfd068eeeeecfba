/**
 * A key with its place on the ring. The token is the MD5 of the key (of the bucket's name, a zero
 * byte and the key in a named bucket); its first bits are the partition, so a partition is one
 * contiguous range of tokens.
 */

import type { Partition } from "./ids.ts";
import { md5Head } from "./md5.ts";

export interface Key {
  /** "" is the bucket without a name. */
  readonly bucket: string;
  readonly bytes: Uint8Array;
  /** The first 64 bits of the token, as two unsigned 32-bit integers. */
  readonly high: number;
  readonly low: number;
}

const encoder = new TextEncoder();
const none = new Uint8Array(0);

export function keyOf(bucket: string, bytes: Uint8Array): Key {
  const prefix = bucket === "" ? none : encoder.encode(`${bucket}\0`);
  const { high, low } = md5Head(prefix, bytes);
  return { bucket, bytes, high, low };
}

/** `partitions` is a power of two of at least 2 and at most 2^12. */
export function partitionOf(key: Pick<Key, "high">, partitions: number): Partition {
  return Math.floor(key.high / (4294967296 / partitions));
}

/** Names a key in a map, exactly: latin-1 keeps bytes apart. Spreading them takes twice as long. */
export function nameOf({ bucket, bytes }: Key): string {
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
