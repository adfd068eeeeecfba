/** Lists a table file's metadata, blocks, entries and corrupt regions. */
import type { Codec } from "../api.ts";
import { isEngineError } from "../errors.ts";
import type { BlockColumns } from "../sstable/block-columns.ts";
import { codecName } from "../sstable/compression.ts";
import { trailerBytes } from "../sstable/format.ts";
import { decodeBlocks } from "../sstable/intact-blocks.ts";
import { decodeMetadataFromFile, type TableMetadata } from "../sstable/metadata.ts";
import type { TableProperties } from "../sstable/properties.ts";
import {
  type BytesPreview,
  type DescribedDamage,
  type DescribedEntry,
  describeEntry,
  formatPreview,
} from "./inspect-entry.ts";

export interface DescribedBlock {
  readonly offset: number;
  readonly bytes: number;
  readonly codec: Codec;
  readonly entryCount: number;
}

export interface DescribedTable {
  readonly kind: "table";
  readonly file: string;
  readonly bytes: number;
  readonly number: number;
  readonly hashSeed?: number;
  readonly properties?: Omit<TableProperties, "smallest" | "largest" | "samplePlaces"> & {
    readonly smallest: BytesPreview;
    readonly largest: BytesPreview;
  };
  readonly filter?: { readonly bits: number; readonly probes: number; readonly keys: number };
  readonly blockCount: number;
  readonly entryCount: number;
  readonly blocks: readonly DescribedBlock[];
  readonly entries: readonly DescribedEntry[];
  readonly damage: readonly DescribedDamage[];
  /** Whether entries were omitted because of `limit`. */
  readonly isShortened: boolean;
}

export function describeTableFile(
  bytes: Uint8Array,
  file: { readonly name: string; readonly number: number },
  limit: number,
): DescribedTable {
  const { number } = file;
  const damage: DescribedDamage[] = [];
  let metadata: TableMetadata | undefined;
  try {
    metadata = decodeMetadataFromFile(bytes, number);
  } catch (error) {
    if (!isEngineError(error)) throw error;
    damage.push({ offset: error.place?.offset ?? 0, what: error.message });
  }
  const blocks: DescribedBlock[] = [];
  const entries: DescribedEntry[] = [];
  let blockCount = 0;
  let entryCount = 0;
  for (const { from, to, isBlock, columns, problem } of decodeBlocks(bytes, number, metadata)) {
    // Skip the corrupt table metadata at the end of the file, which has already been reported.
    if (!isBlock && to === bytes.length) continue;
    if (columns === undefined) {
      damage.push({ offset: from, what: problem });
      continue;
    }
    blockCount += 1;
    entryCount += columns.entryCount;
    const codec = codecName(bytes[to - trailerBytes]!);
    if (blocks.length < limit) {
      blocks.push({ offset: from, bytes: to - from, codec, entryCount: columns.entryCount });
    }
    for (let i = 0; i < columns.entryCount && entries.length < limit; i++)
      entries.push(describeBlockEntry(columns, i));
  }
  return {
    kind: "table",
    file: file.name,
    bytes: bytes.length,
    number,
    ...(metadata === undefined ? {} : describeMetadata(metadata)),
    blockCount,
    entryCount,
    blocks,
    entries,
    damage,
    isShortened: entries.length < entryCount,
  };
}

function describeMetadata({ hashSeed, properties, filter }: TableMetadata) {
  const { smallest, largest, samplePlaces: _, ...counts } = properties;
  const { bitCount: bits, probes, keys } = filter;
  return {
    hashSeed,
    properties: { ...counts, smallest: formatPreview(smallest), largest: formatPreview(largest) },
    filter: { bits, probes, keys },
  };
}

function describeBlockEntry(columns: BlockColumns, i: number): DescribedEntry {
  const valueAt = columns.valueAt[i]!;
  return describeEntry({
    kind: columns.kind[i]!,
    key: columns.key(i),
    value: columns.bytes.subarray(valueAt, valueAt + columns.valueLength[i]!),
    expiry: columns.expiry[i]!,
    sequence: columns.sequence[i]!,
  });
}
