/**
 * The layout of engine keys. The first byte gives the kind. docs/internals/node-format.md has examples.
 *
 *   1 meta    name                    node metadata
 *   2 actor   index (4)               actor table entry
 *   3 data    user key                the token entry of a data record (placement.ts)
 *   4 hint    target (4), user key    a record stored for an unreachable node
 *   5 index   bucket length (1), bucket, key    the key entry of a data record
 *
 *   user key  token (8), bucket length (1), bucket, key
 *
 * Integers are big-endian, so each partition and each Merkle leaf is a contiguous key range. In the hint of a
 * row, the token has only the 12 bits of its partition key, so that the hints of those rows sort by key.
 */

import { assert } from "../../../native-free-engine/base/assert.ts";
import { prefixEnd } from "../../../native-free-engine/base/bytes.ts";
import { readU32BE, writeU32BE } from "../../model/base/bytes.ts";
import type { Hash, NodeId, Partition } from "../../model/base/ids.ts";
import { hasOwnToken, type Key, keyOf } from "../../model/base/key.ts";
import type { KeyRange } from "../../model/base/key-range.ts";
import { bucketBytesMax, keyBytesMax } from "../../model/base/limits.ts";
import { memoize } from "../../model/base/memoize.ts";
import { isRowBucket, partitionKeyMask } from "../../model/base/rows.ts";

export const kindMeta = 1;
export const kindActor = 2;
export const kindData = 3;
export const kindHint = 4;
export const kindIndex = 5;

/**
 * The `target` that selects this node's own data. Any other node ID selects hints for that node.
 */
export const selfTarget: NodeId = 0;

export interface EngineKeyRange {
  readonly gte: Uint8Array;
  readonly lt: Uint8Array;
}

const userKeyBytesMax = 9 + bucketBytesMax + keyBytesMax;
/** Appended to a key hash to form an exclusive upper bound for all keys with that hash. */
const afterAllBuckets = 0xff;
const encoder = new TextEncoder();
const encodeBucketName = memoize((bucket) => encoder.encode(bucket));
// Without `ignoreBOM`, the decoder would remove a leading U+FEFF and return another bucket's name.
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

// All keys are encoded into this buffer, and one view is cached per key length. Allocating an array
// for each key would take longer than the engine takes to copy the key.
const scratch = new Uint8Array(5 + userKeyBytesMax);
const scratchViews: Uint8Array[] = [];
// Index keys have their own buffer, because one batch holds a record key and its index key.
const indexScratch = new Uint8Array(userKeyBytesMax);
const indexScratchViews: Uint8Array[] = [];

/** Encodes the engine key of a data or hint record. The next call overwrites the returned view. */
export function encodeRecordKey(key: Key, target: NodeId): Uint8Array {
  let offset = 1;
  if (target === selfTarget) scratch[0] = kindData;
  else {
    scratch[0] = kindHint;
    offset = writeU32BE(scratch, offset, target);
  }
  const isHintedRow = target !== selfTarget && isRowBucket(key.bucket) && hasOwnToken(key);
  offset = writeU32BE(scratch, offset, isHintedRow ? key.high & partitionKeyMask : key.high);
  offset = writeU32BE(scratch, offset, isHintedRow ? 0 : key.low);
  const length = writeBucketAndKey(scratch, offset, key);
  scratchViews[length] ??= new Uint8Array(scratch.buffer, 0, length);
  return scratchViews[length];
}

/** Encodes the engine key of an index entry. The next call overwrites the returned view. */
export function encodeIndexKey(key: Key): Uint8Array {
  indexScratch[0] = kindIndex;
  const length = writeBucketAndKey(indexScratch, 1, key);
  indexScratchViews[length] ??= new Uint8Array(indexScratch.buffer, 0, length);
  return indexScratchViews[length];
}

export function decodeIndexKey(bytes: Uint8Array): Key {
  const keyAt = 2 + bytes[1]!;
  return keyOf(decoder.decode(bytes.subarray(2, keyAt)), bytes.subarray(keyAt));
}

/** Returns the bytes that precede the key in every index entry of the bucket. Callers share them. */
export const indexPrefixOf: (bucket: string) => Uint8Array = memoize((bucket) => {
  const name = encodeBucketName(bucket);
  return Uint8Array.of(kindIndex, name.length, ...name);
});

/** The range of the index entries of a bucket's key range. */
export function rangeOfIndex(bucket: string, { gte, lt }: KeyRange): EngineKeyRange {
  const prefix = indexPrefixOf(bucket);
  // The first byte of the prefix is below 0xff, so the prefix has an end.
  const end = lt === undefined ? prefixEnd(prefix)! : Buffer.concat([prefix, lt]);
  return { gte: Buffer.concat([prefix, gte]), lt: end };
}

export function metaKey(name: string): Uint8Array {
  return Uint8Array.of(kindMeta, ...encoder.encode(name));
}

export function actorKey(index: number): Uint8Array {
  const bytes = Uint8Array.of(kindActor, 0, 0, 0, 0);
  writeU32BE(bytes, 1, index);
  return bytes;
}

export function decodeActorIndex(bytes: Uint8Array): number {
  return readU32BE(bytes, 1);
}

/** Extracts the user key from a data or hint key. Returns undefined if the key is malformed. */
export function decodeRecordKey(bytes: Uint8Array): Key | undefined {
  const offset = bytes[0] === kindData ? 1 : 5;
  const bucketAt = offset + 9;
  const keyAt = bucketAt + (bytes[offset + 8] ?? 0);
  if (bytes.length <= keyAt) return undefined;
  const bucket = keyAt === bucketAt ? "" : decodeBucketName(bytes.subarray(bucketAt, keyAt));
  if (bucket === undefined) return undefined;
  const high = readU32BE(bytes, offset);
  const low = readU32BE(bytes, offset + 4);
  const isHintedRow =
    bytes[0] === kindHint && low === 0 && (high & ~partitionKeyMask) === 0 && isRowBucket(bucket);
  return isHintedRow
    ? keyOf(bucket, bytes.subarray(keyAt))
    : { bucket, bytes: bytes.subarray(keyAt), high, low };
}

export function decodeHintTarget(bytes: Uint8Array): NodeId {
  return readU32BE(bytes, 1);
}

export function rangeOfKind(kind: number): EngineKeyRange {
  return { gte: Uint8Array.of(kind), lt: Uint8Array.of(kind + 1) };
}

/** The range of data records with tokens from `first` to `last`, inclusive. */
export function rangeOfTokens(first: Hash, last: Hash): EngineKeyRange {
  const gte = new Uint8Array(9);
  const lt = new Uint8Array(10);
  gte[0] = kindData;
  lt[0] = kindData;
  writeU32BE(gte, writeU32BE(gte, 1, first.high), first.low);
  lt[writeU32BE(lt, writeU32BE(lt, 1, last.high), last.low)] = afterAllBuckets;
  return { gte, lt };
}

export function rangeOfPartition(partition: Partition, partitions: number): EngineKeyRange {
  const width = 4294967296 / partitions;
  return rangeOfTokens(
    { high: partition * width, low: 0 },
    { high: (partition + 1) * width - 1, low: 0xffffffff },
  );
}

/** Returns the key range of the hints for node `target`. Assumes `target + 1` fits in 32 bits. */
export function rangeOfHints(target: NodeId): EngineKeyRange {
  const gte = Uint8Array.of(kindHint, 0, 0, 0, 0);
  const lt = gte.slice();
  writeU32BE(gte, 1, target);
  writeU32BE(lt, 1, target + 1);
  return { gte, lt };
}

/** Returns the key range of the hints for node `target` in the range of a row read, which has an end. */
export function rangeOfHintedRows(
  target: NodeId,
  bucket: string,
  { gte, lt }: KeyRange,
): EngineKeyRange {
  const start = Uint8Array.of(
    kindHint,
    ...new Uint8Array(12),
    ...indexPrefixOf(bucket).subarray(1),
  );
  writeU32BE(start, writeU32BE(start, 1, target), keyOf(bucket, gte).high & partitionKeyMask);
  return { gte: Buffer.concat([start, gte]), lt: Buffer.concat([start, lt!]) };
}

/** Encodes the bucket length, bucket and key bytes at `offset`. Returns the end offset. */
function writeBucketAndKey(target: Uint8Array, offset: number, key: Key): number {
  const { bytes, bucket } = key;
  assert(bytes.length <= keyBytesMax, "key exceeds keyBytesMax");
  let next = offset + 1;
  if (bucket === "") target[offset] = 0;
  else {
    const name = encodeBucketName(bucket);
    assert(name.length <= bucketBytesMax, "bucket name exceeds bucketBytesMax");
    target[offset] = name.length;
    next = writeBytes(target, next, name);
  }
  return writeBytes(target, next, bytes);
}

function writeBytes(target: Uint8Array, offset: number, bytes: Uint8Array): number {
  // A loop copies short arrays faster than `set`.
  if (bytes.length > 40) target.set(bytes, offset);
  else for (let i = 0; i < bytes.length; i++) target[offset + i] = bytes[i]!;
  return offset + bytes.length;
}

function decodeBucketName(bytes: Uint8Array): string | undefined {
  try {
    return decoder.decode(bytes);
  } catch {
    return undefined;
  }
}
