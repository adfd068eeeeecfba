/**
 * Finds the intact blocks of a table that may be damaged. If the index is corrupt, the file is
 * scanned for block trailers. A trailer stores only the uncompressed length, so a compressed block
 * can be found only if it directly follows an intact block or starts the file.
 */
import { readU32 } from "../base/bytes.ts";
import { locationSeed } from "../base/hash.ts";
import { BlockColumns } from "./block-columns.ts";
import { decompress } from "./compression.ts";
import { codecNone, codecValues, trailerBytes, validateBlock } from "./format.ts";
import type { TableMetadata } from "./metadata.ts";

/** A byte range that holds either one block with its trailer, or unrecognized data. */
type Region = { readonly from: number; readonly to: number; readonly isBlock: boolean };

/** An intact block has `columns`, which the next block overwrites. Damage has a `problem`. */
export type DecodedRegion = Region &
  ({ columns: BlockColumns; problem?: undefined } | { columns?: undefined; problem: string });

/**
 * Decodes the data blocks of a whole table file, in file order. Without `metadata`, the scan gives
 * up after it has checksummed `searchBytesMax` bytes without finding a block.
 */
export function* decodeBlocks(
  bytes: Uint8Array,
  number: number,
  metadata: TableMetadata | undefined,
  searchBytesMax = Number.POSITIVE_INFINITY,
): Generator<DecodedRegion> {
  const columns = new BlockColumns();
  const decode = ({ from, to, isBlock }: Region): string | undefined => {
    if (!isBlock) return "no valid block at this offset";
    const problem = validateBlock(bytes, from, to - from, locationSeed(number, from));
    if (problem !== undefined) return problem;
    const body = decompress(bytes, from, to - trailerBytes);
    return body === undefined ? "cannot decompress block" : columns.decode(body, 0, body.length, 0);
  };
  const regions = metadata ? indexedBlocks(metadata) : scanForBlocks(bytes, number, searchBytesMax);
  for (const region of regions) {
    const problem = decode(region);
    yield problem === undefined ? { ...region, columns } : { ...region, problem };
  }
}

export function hasIntactBlock(bytes: Uint8Array, number: number, searchBytesMax: number): boolean {
  for (const { isBlock } of scanForBlocks(bytes, number, searchBytesMax)) if (isBlock) return true;
  return false;
}

function* indexedBlocks({ offsets }: TableMetadata): Generator<Region> {
  for (let i = 0; i + 1 < offsets.length; i++) {
    yield { from: offsets[i]!, to: offsets[i + 1]!, isBlock: true };
  }
}

/** Finds blocks without the index, by testing each file offset for a valid block trailer. */
function* scanForBlocks(
  bytes: Uint8Array,
  number: number,
  searchBytesMax: number,
): Generator<Region> {
  let start = 0;
  let searchedBytes = 0;
  for (let end = 1; end + trailerBytes <= bytes.length; end++) {
    const codec = bytes[end]!;
    if (codec > codecValues) continue;
    const from = codec === codecNone ? end - readU32(bytes, end + 1) : start;
    const to = end + trailerBytes;
    if (from < start || from >= end) continue;
    searchedBytes += to - from;
    if (searchedBytes > searchBytesMax) break;
    if (validateBlock(bytes, from, to - from, locationSeed(number, from)) !== undefined) continue;
    if (from > start) yield { from: start, to: from, isBlock: false };
    yield { from, to, isBlock: true };
    start = to;
    searchedBytes = 0;
    end = to;
  }
  if (start < bytes.length) yield { from: start, to: bytes.length, isBlock: false };
}
