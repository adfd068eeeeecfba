/**
 * Estimates the blob bytes that a key range of a table refers to. The blocks that hold the bounds
 * are counted exactly. The blocks between them are estimated from the table's samples (sample.ts),
 * which are less than 1/32 of the table's bytes apart. Reads at most six blocks.
 */
import { isBlobReference } from "../base/cursor.ts";
import { sampleCount, samplePositions } from "../base/entry-sample.ts";
import { readReference } from "../blob/reference.ts";
import { referencedBlobBytes } from "../blob/usage.ts";
import { BlockColumns, type KeySpan } from "./block-columns.ts";
import type { BlockReader } from "./block-reader.ts";
import type { TableMetadata } from "./metadata.ts";

/** The blob bytes that all blocks before `block` refer to. */
interface BlockStart {
  readonly block: number;
  readonly blobBytes: number;
}

export function estimateBlobBytes(
  metadata: TableMetadata,
  reader: BlockReader,
  span: KeySpan,
): number {
  const { index, properties } = metadata;
  if (properties.blobFiles === undefined) return 0;
  const { low, high } = span;
  const first = low === undefined ? -1 : index.floor(low, 0, low.length);
  const last = high === undefined ? index.count : index.floor(high, 0, high.length);
  if (last < first) return 0;
  let bytes = 0;
  for (const block of new Set([first, last]))
    if (block >= 0 && block < index.count) bytes += blobBytesInBlock(reader, block, span);
  if (last <= first + 1) return bytes;
  const from = blobBytesBefore(metadata, reader, first + 1);
  return bytes + Math.max(0, blobBytesBefore(metadata, reader, last) - from);
}

/** Interpolates between the nearest sampled blocks on both sides of `block`. */
function blobBytesBefore(metadata: TableMetadata, reader: BlockReader, block: number): number {
  const { index, offsets, properties } = metadata;
  const total = referencedBlobBytes(properties);
  if (block === 0) return 0;
  if (block === index.count) return total;
  const places = properties.samplePlaces?.length === sampleCount ? properties.samplePlaces : [];
  const positions = samplePositions(offsets[index.count]! + total);
  const edgesOf = (sample: number): [start: BlockStart, end: BlockStart] => {
    const sampled = Math.floor(places[sample]!);
    const blobBytes = blobBytesInBlock(reader, sampled, {});
    const blockBytes = offsets[sampled + 1]! - offsets[sampled]! + blobBytes;
    const start = positions[sample]! - (places[sample]! - sampled) * blockBytes - offsets[sampled]!;
    return [
      { block: sampled, blobBytes: start },
      { block: sampled + 1, blobBytes: start + blobBytes },
    ];
  };
  const previous = places.findLastIndex((place) => place < block);
  const below = previous < 0 ? { block: 0, blobBytes: 0 } : edgesOf(previous)[1];
  if (below.block === block) return below.blobBytes;
  const hasNext = previous + 1 < places.length;
  const above = hasNext ? edgesOf(previous + 1)[0] : { block: index.count, blobBytes: total };
  const from = offsets[below.block]!;
  const fraction = (offsets[block]! - from) / (offsets[above.block]! - from);
  return below.blobBytes + fraction * (above.blobBytes - below.blobBytes);
}

function blobBytesInBlock(reader: BlockReader, block: number, span: KeySpan): number {
  reader.fetchSync(block, true);
  const columns = new BlockColumns();
  const problem = columns.decode(reader.bytes, reader.at, reader.end, 0);
  if (problem !== undefined) throw reader.corruptionError(block, problem);
  columns.restrictTo(span);
  let bytes = 0;
  for (let i = columns.from; i < columns.to; i++) {
    if (isBlobReference(columns.kind[i]!))
      bytes += readReference(columns.bytes, columns.valueAt[i]!).recordBytes;
  }
  return bytes;
}
