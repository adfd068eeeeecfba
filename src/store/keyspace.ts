/**
 * The layout of engine keys. The first byte gives the kind. docs/formats/node.md has examples.
 *
 *   1 meta    name                    node metadata
 *   2 actor   index (4)               actor table entry
 *   3 data    user key                this node's record of the key
 *   4 hint    target (4), user key    a record stored for an unreachable node
 *
 *   user key  token (8), bucket length (1), bucket, key
 *
 * Integers are big-endian, so each partition and each Merkle leaf is a contiguous key range.
 */

import { assert } from "../../native-free-engine/base/assert.ts";
import type { Hash, NodeId, Partition } from "../core/base/ids.ts";
import type { Key } from "../core/base/key.ts";
import { bucketBytesMax, keyBytesMax } from "../core/base/limits.ts";

export const kindMeta = 1;
export const kindActor = 2;
export const kindData = 3;
export const kindHint = 4;

/** The target that selects a key's data record instead of a hint. */
export const own: NodeId = 0;

export interface KeyRange {
  readonly gte: Uint8Array;
  readonly lt: Uint8Array;
}

const placeBytesMax = 9 + bucketBytesMax + keyBytesMax;
/** Exceeds every bucket name length, so it sorts after all keys with the same token. */
const behindBuckets = 0xff;
const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true });

// One reused buffer with a cached view per length. Allocating an array per key would cost more than
// the engine's copy of the key.
const scratch = new Uint8Array(5 + placeBytesMax);
const views: Uint8Array[] = [];

/** Returns a view that the next call overwrites. Use `slice` to keep it. */
export function copyKey(key: Key, target: NodeId): Uint8Array {
  let at = 1;
  if (target === own) scratch[0] = kindData;
  else {
    scratch[0] = kindHint;
    at = putWord(scratch, at, target);
  }
  return viewOf(putPlace(at, key));
}

export function metaKey(name: string): Uint8Array {
  return Uint8Array.of(kindMeta, ...encoder.encode(name));
}

export function actorKey(index: number): Uint8Array {
  const bytes = Uint8Array.of(kindActor, 0, 0, 0, 0);
  putWord(bytes, 1, index);
  return bytes;
}

export function actorIndexIn(bytes: Uint8Array): number {
  return wordAt(bytes, 1);
}

/** Extracts the user key from a data or hint key. Returns undefined if the key is malformed. */
export function keyIn(bytes: Uint8Array): Key | undefined {
  const at = bytes[0] === kindData ? 1 : 5;
  const bucketAt = at + 9;
  const keyAt = bucketAt + (bytes[at + 8] ?? 0);
  if (bytes.length <= keyAt) return undefined;
  const bucket = keyAt === bucketAt ? "" : bucketIn(bytes.subarray(bucketAt, keyAt));
  if (bucket === undefined) return undefined;
  return {
    bucket,
    bytes: bytes.subarray(keyAt),
    high: wordAt(bytes, at),
    low: wordAt(bytes, at + 4),
  };
}

export function targetIn(bytes: Uint8Array): NodeId {
  return wordAt(bytes, 1);
}

export function rangeOfKind(kind: number): KeyRange {
  return { gte: Uint8Array.of(kind), lt: Uint8Array.of(kind + 1) };
}

/** The range of data records with tokens from `first` to `last`, inclusive. */
export function rangeOfTokens(first: Hash, last: Hash): KeyRange {
  const gte = new Uint8Array(9);
  const lt = new Uint8Array(10);
  gte[0] = kindData;
  lt[0] = kindData;
  putWord(gte, putWord(gte, 1, first.high), first.low);
  lt[putWord(lt, putWord(lt, 1, last.high), last.low)] = behindBuckets;
  return { gte, lt };
}

export function rangeOfPartition(partition: Partition, partitions: number): KeyRange {
  const width = 4294967296 / partitions;
  return rangeOfTokens(
    { high: partition * width, low: 0 },
    { high: (partition + 1) * width - 1, low: 0xffffffff },
  );
}

/** Node IDs are small, so `target + 1` cannot overflow. */
export function rangeOfHints(target: NodeId): KeyRange {
  const gte = Uint8Array.of(kindHint, 0, 0, 0, 0);
  const lt = gte.slice();
  putWord(gte, 1, target);
  putWord(lt, 1, target + 1);
  return { gte, lt };
}

/** Writes to the scratch buffer and returns the end offset. */
function putPlace(at: number, key: Key): number {
  const { bytes, bucket } = key;
  assert(bytes.length <= keyBytesMax, "key exceeds keyBytesMax");
  let next = putWord(scratch, putWord(scratch, at, key.high), key.low) + 1;
  if (bucket === "") scratch[next - 1] = 0;
  else {
    const name = encoder.encode(bucket);
    assert(name.length <= bucketBytesMax, "bucket name exceeds bucketBytesMax");
    scratch[next - 1] = name.length;
    scratch.set(name, next);
    next += name.length;
  }
  // A loop copies short arrays faster than `set`.
  if (bytes.length > 40) scratch.set(bytes, next);
  else for (let i = 0; i < bytes.length; i++) scratch[next + i] = bytes[i]!;
  return next + bytes.length;
}

function viewOf(length: number): Uint8Array {
  views[length] ??= new Uint8Array(scratch.buffer, 0, length);
  return views[length];
}

function bucketIn(bytes: Uint8Array): string | undefined {
  try {
    return decoder.decode(bytes);
  } catch {
    return undefined;
  }
}

function putWord(bytes: Uint8Array, at: number, word: number): number {
  bytes[at] = word >>> 24;
  bytes[at + 1] = word >>> 16;
  bytes[at + 2] = word >>> 8;
  bytes[at + 3] = word;
  return at + 4;
}

function wordAt(bytes: Uint8Array, at: number): number {
  const high = ((bytes[at] ?? 0) << 24) | ((bytes[at + 1] ?? 0) << 16);
  return (high | ((bytes[at + 2] ?? 0) << 8) | (bytes[at + 3] ?? 0)) >>> 0;
}
