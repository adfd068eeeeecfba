/**
 * Table metadata: the index, Bloom filter, properties and footer at the end of a table file. It is
 * read and verified as a unit, and stays in memory while the table is open.
 *
 * The index holds a u32 offset per block, the end of the last block, and each block's first key.
 */
import { readU32, writeU32 } from "../base/bytes.ts";
import { tableName } from "../base/file-names.ts";
import { type Disk, type DiskFile, readFully, readFullySync } from "../env/disk.ts";
import { corruptionError, EngineError, isEngineError } from "../errors.ts";
import { filterHeaderBytes, readFilter, type TableFilter, writeFilter } from "./bloom-filter.ts";
import {
  checkSection,
  checksumSection,
  type Footer,
  footerBytes,
  readFooter,
  type TableId,
  trailerBytes,
  writeFooter,
} from "./format.ts";
import { encodeKeyIndex, KeyIndex, type KeyIndexData } from "./key-index.ts";
import {
  decodeProperties,
  encodeProperties,
  type TableProperties,
  toTableInfo,
} from "./properties.ts";
import type { TableInfo } from "./table-info.ts";

export interface TableMetadata {
  readonly index: KeyIndex;
  /** Offset of each block, and the end of the last. */
  readonly offsets: Uint32Array;
  readonly filter: TableFilter;
  readonly properties: TableProperties;
  readonly hashSeed: number;
  /** File offset of the footer. */
  readonly footerAt: number;
  /** Size of the file. */
  readonly bytes: number;
}

/**
 * Structured-cloneable metadata, with the filter and index keys in shared memory. The worker that
 * wrote the table decodes it. On the main thread, decoding ran too rarely for V8 to optimize and
 * blocked the event loop for several milliseconds per table.
 */
export interface CloneableMetadata extends Omit<TableMetadata, "index"> {
  readonly index: KeyIndexData;
}

/** Metadata of newly written tables, by file number. */
export type MetadataByTable = ReadonlyMap<number, CloneableMetadata>;

/** A newly written table, with its metadata so that opening it needs no read. */
export interface BuiltTable {
  readonly info: TableInfo;
  readonly metadata: CloneableMetadata;
}

/** Encodes the metadata into a SharedArrayBuffer. `metadataAt` is its file offset. */
export function encodeMetadata(
  metadataAt: number,
  contents: {
    readonly number: number;
    readonly hashSeed: number;
    /** File offset of each block. */
    readonly offsets: readonly number[];
    readonly firstKeys: readonly Uint8Array[];
    readonly filter: TableFilter;
    readonly properties: TableProperties;
  },
): Uint8Array {
  const { number, hashSeed, offsets, filter } = contents;
  const keys = encodeKeyIndex(contents.firstKeys);
  const properties = encodeProperties(contents.properties);
  const filterAt = 4 * (offsets.length + 1) + keys.length;
  const propertiesAt = filterAt + filterHeaderBytes + filter.bits.length;
  const footerAt = propertiesAt + properties.length;
  const encoded = new Uint8Array(new SharedArrayBuffer(footerAt + footerBytes));
  offsets.forEach((offset, i) => {
    writeU32(encoded, 4 * i, offset);
  });
  writeU32(encoded, 4 * offsets.length, metadataAt);
  encoded.set(keys, 4 * (offsets.length + 1));
  writeFilter(encoded, filterAt, filter);
  encoded.set(properties, propertiesAt);
  const section = (from: number, to: number) =>
    checksumSection(encoded, from, to, { number, offset: metadataAt + from });
  const footer: Footer = {
    number,
    hashSeed,
    blocks: offsets.length,
    index: section(0, filterAt),
    filter: section(filterAt, propertiesAt),
    properties: section(propertiesAt, footerAt),
  };
  writeFooter(encoded, footerAt, footer, metadataAt + footerAt);
  return encoded;
}

/** Verifies and decodes the bytes from file offset `metadataAt` to the end of the file. */
export function decodeMetadata(
  encoded: Uint8Array,
  metadataAt: number,
  place: TableId,
): TableMetadata {
  const footerAt = encoded.length - footerBytes;
  const footer = readFooter(encoded, footerAt, place, metadataAt + footerAt);
  const file = tableName(place.number);
  const corruptAt = (offset: number, problem: string) => corruptionError({ file, offset }, problem);
  if (footer.index.at !== metadataAt)
    throw corruptAt(metadataAt, "the index is not at the start of the table metadata");
  checkSection(encoded, 0, footer.index, { place, name: "index" });
  const filterAt = footer.filter.at - metadataAt;
  checkSection(encoded, filterAt, footer.filter, { place, name: "filter" });
  const propertiesAt = footer.properties.at - metadataAt;
  checkSection(encoded, propertiesAt, footer.properties, { place, name: "properties" });

  const offsets = readOffsets(encoded, footer);
  if (typeof offsets === "string") throw corruptAt(metadataAt, offsets);
  const keysAt = 4 * offsets.length;
  const index = KeyIndex.read(encoded, keysAt, footer.index.bytes - keysAt);
  if (typeof index === "string") throw corruptAt(metadataAt, index);
  if (index.count !== footer.blocks)
    throw corruptAt(metadataAt, "the index and the footer have different block counts");
  const filter = readFilter(encoded, filterAt, footer.filter.bytes);
  if (typeof filter === "string") throw corruptAt(footer.filter.at, filter);
  const properties = decodeProperties(encoded, propertiesAt, footer.properties.bytes);
  if (typeof properties === "string") throw corruptAt(footer.properties.at, properties);
  const bytes = metadataAt + encoded.length;
  const { hashSeed } = footer;
  return { index, offsets, filter, properties, hashSeed, footerAt: metadataAt + footerAt, bytes };
}

/** Reads and verifies a table's metadata. Throws CORRUPTION or the disk's error. */
export function readMetadata(file: DiskFile, place: TableId): TableMetadata {
  const steps = readMetadataSteps(file.bytesSync(), place);
  for (let bytesRead = 0; ; ) {
    const step = steps.next(bytesRead);
    if (step.done === true) return step.value;
    const { target, at } = step.value;
    bytesRead = readFullySync(file, target, 0, target.length, at);
  }
}

export async function readMetadataAsync(file: DiskFile, place: TableId): Promise<TableMetadata> {
  const steps = readMetadataSteps(file.bytesSync(), place);
  for (let bytesRead = 0; ; ) {
    const step = steps.next(bytesRead);
    if (step.done === true) return step.value;
    const { target, at } = step.value;
    bytesRead = await readFully(file, target, target.length, at);
  }
}

/** Shared by the sync and async readers: yields read requests and receives the byte counts. */
function* readMetadataSteps(
  bytes: number,
  place: TableId,
): Generator<{ readonly target: Uint8Array; readonly at: number }, TableMetadata, number> {
  const name = tableName(place.number);
  const footerAt = bytes - footerBytes;
  const end = new Uint8Array(footerBytes);
  if (footerAt < 0 || (yield { target: end, at: footerAt }) !== footerBytes) {
    throw corruptionError(
      { file: name, offset: 0 },
      `a file of ${bytes} bytes is too short to be a table`,
    );
  }
  const metadataAt = readFooter(end, 0, place, footerAt).index.at;
  if (metadataAt > footerAt) {
    throw corruptionError({ file: name, offset: footerAt }, "the index offset is past the footer");
  }
  const encoded = new Uint8Array(bytes - metadataAt);
  if ((yield { target: encoded, at: metadataAt }) !== encoded.length) {
    throw corruptionError(
      { file: name, offset: metadataAt },
      "unexpected end of file in the table metadata",
    );
  }
  return decodeMetadata(encoded, metadataAt, place);
}

/** Decodes the metadata from a buffer that holds the entire table file. */
export function decodeMetadataFromFile(bytes: Uint8Array, place: TableId): TableMetadata {
  const file = tableName(place.number);
  const footerAt = bytes.length - footerBytes;
  if (footerAt < 0)
    throw corruptionError(
      { file, offset: 0 },
      `a file of ${bytes.length} bytes is too short to be a table`,
    );
  const metadataAt = readFooter(bytes, footerAt, place, footerAt).index.at;
  if (metadataAt > footerAt) {
    throw corruptionError({ file, offset: footerAt }, "the index offset is past the footer");
  }
  return decodeMetadata(bytes.subarray(metadataAt), metadataAt, place);
}

/** Opens a table file. A missing file is corruption, because the manifest lists it. */
export function openTableFile(disk: Disk, path: string, number: number): DiskFile {
  try {
    return disk.openSync(path, "read");
  } catch (cause) {
    if ((cause as { code?: unknown }).code === "ENOENT") {
      throw corruptionError({ file: tableName(number) }, "the table is missing");
    }
    throw tableReadError(number, 0, cause);
  }
}

/** Reads a table's properties without the manifest, for salvage and inspection. */
export function describeTable(options: {
  readonly disk: Disk;
  readonly path: string;
  readonly number: number;
}): { readonly info: TableInfo; readonly hashSeed: number; readonly properties: TableProperties } {
  const file = openTableFile(options.disk, options.path, options.number);
  try {
    const { bytes, hashSeed, properties } = readMetadata(file, options);
    return {
      info: toTableInfo(properties, { number: options.number, bytes }),
      hashSeed,
      properties,
    };
  } catch (cause) {
    throw tableReadError(options.number, 0, cause);
  } finally {
    file.closeSync();
  }
}

/** Wraps a system error as an IO error. Engine errors are returned unchanged. */
export function tableReadError(number: number, offset: number, cause: unknown): EngineError {
  if (isEngineError(cause)) return cause;
  const reason = cause instanceof Error ? cause.message : String(cause);
  const file = tableName(number);
  const problem = `cannot read ${file} at byte ${offset}: ${reason}`;
  return new EngineError("IO", problem, { cause, applied: "no", place: { file, offset } });
}

function readOffsets(encoded: Uint8Array, footer: Footer): Uint32Array | string {
  const { blocks, index } = footer;
  if (blocks === 0) return "the table has no blocks";
  if (4 * (blocks + 1) > index.bytes) return `the index is too short for ${blocks} blocks`;
  const offsets = new Uint32Array(blocks + 1);
  for (let i = 0; i <= blocks; i++) offsets[i] = readU32(encoded, 4 * i);
  if (offsets[0] !== 0 || offsets[blocks] !== index.at)
    return "block offsets do not cover the data section";
  for (let i = 0; i < blocks; i++) {
    if (offsets[i + 1]! <= offsets[i]! + trailerBytes) return `block ${i} is too short`;
  }
  return offsets;
}
