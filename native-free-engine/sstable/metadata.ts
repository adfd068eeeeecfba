/**
 * Table metadata: the index, Bloom filter, properties and footer at the end of a table file. It is
 * read and verified as a unit, and stays in memory while the table is open.
 *
 * The index holds a u32 offset per block, the end of the last block, and each block's first key.
 */
import { readU32, writeU32 } from "../base/bytes.ts";
import { tableName } from "../base/file-names.ts";
import { checksum, locationSeed } from "../base/hash.ts";
import { type Disk, type DiskFile, readFully, readFullySync } from "../env/disk.ts";
import type { ReadLatencyMonitor } from "../env/read-latency.ts";
import { corruptionError, type EngineError, fileReadError, hasCode } from "../errors.ts";
import { filterHeaderBytes, readFilter, type TableFilter, writeFilter } from "./bloom-filter.ts";
import { encodeKeyIndex, FirstKeyIndex, type KeyIndexData } from "./first-key-index.ts";
import { type Footer, footerBytes, readFooter, trailerBytes, writeFooter } from "./format.ts";
import {
  decodeProperties,
  encodeProperties,
  type TableProperties,
  tableVersionOf,
  toTableInfo,
} from "./properties.ts";
import type { TableInfo } from "./table-info.ts";

export interface TableMetadata {
  readonly index: FirstKeyIndex;
  /** File offset of each block, followed by the end offset of the last block. */
  readonly offsets: Uint32Array;
  readonly filter: TableFilter;
  readonly properties: TableProperties;
  readonly hashSeed: number;
  readonly footerAt: number;
  /** Size of the whole table file in bytes. */
  readonly bytes: number;
}

/**
 * Decoded table metadata that a worker thread can send to the main thread. Decoding takes several
 * milliseconds per table, so it is done in the worker. The message copies it. Shared memory would
 * stay between the worker's short-lived buffers and fragment its heap: 80 MiB with 21 million keys.
 */
export interface CloneableMetadata extends Omit<TableMetadata, "index"> {
  readonly index: KeyIndexData;
  /** Time from which every entry is expired or a tombstone, or Infinity. Not stored in the file. */
  readonly fullyExpiredAt: number;
}

/** Metadata of newly written tables, by file number. */
export type MetadataByTable = ReadonlyMap<number, CloneableMetadata>;

/** A newly written table. The metadata is included, so the table can open without a disk read. */
export interface BuiltTable {
  readonly info: TableInfo;
  readonly metadata: CloneableMetadata;
}

/** Encodes the metadata. `metadataAt` is its file offset. */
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
  const encoded = new Uint8Array(footerAt + footerBytes);
  for (const [i, offset] of [...offsets, metadataAt].entries()) writeU32(encoded, 4 * i, offset);
  encoded.set(keys, 4 * (offsets.length + 1));
  writeFilter(encoded, filterAt, filter);
  encoded.set(properties, propertiesAt);
  const section = (from: number, to: number) => ({
    offset: metadataAt + from,
    bytes: to - from,
    checksum: checksum(encoded, from, to - from, locationSeed(number, metadataAt + from)),
  });
  const footer: Footer = {
    number,
    hashSeed,
    blockCount: offsets.length,
    index: section(0, filterAt),
    filter: section(filterAt, propertiesAt),
    properties: section(propertiesAt, footerAt),
  };
  writeFooter(
    encoded,
    footerAt,
    footer,
    metadataAt + footerAt,
    tableVersionOf(contents.properties),
  );
  return encoded;
}

/** Verifies and decodes the bytes from file offset `metadataAt` to the end of the file. */
export function decodeMetadata(
  encoded: Uint8Array,
  metadataAt: number,
  number: number,
): TableMetadata {
  const footerAt = encoded.length - footerBytes;
  const footer = readFooter(encoded, footerAt, number, metadataAt + footerAt);
  const file = tableName(number);
  const corruptAt = (offset: number, problem: string) => corruptionError({ file, offset }, problem);
  if (footer.index.offset !== metadataAt)
    throw corruptAt(metadataAt, "the index is not at the start of the table metadata");
  for (const name of ["index", "filter", "properties"] as const) {
    const { offset, bytes, checksum: expected } = footer[name];
    const actual = checksum(encoded, offset - metadataAt, bytes, locationSeed(number, offset));
    if (actual !== expected) throw corruptAt(offset, `${name} checksum does not match`);
  }
  const filterAt = footer.filter.offset - metadataAt;
  const propertiesAt = footer.properties.offset - metadataAt;

  const offsets = readOffsets(encoded, footer);
  if (typeof offsets === "string") throw corruptAt(metadataAt, offsets);
  const keysAt = 4 * offsets.length;
  const index = FirstKeyIndex.read(encoded, keysAt, footer.index.bytes - keysAt);
  if (typeof index === "string") throw corruptAt(metadataAt, index);
  if (index.count !== footer.blockCount)
    throw corruptAt(metadataAt, "the index and the footer have different block counts");
  const filter = readFilter(encoded, filterAt, footer.filter.bytes);
  if (typeof filter === "string") throw corruptAt(footer.filter.offset, filter);
  const properties = decodeProperties(encoded, propertiesAt, footer.properties.bytes);
  if (typeof properties === "string") throw corruptAt(footer.properties.offset, properties);
  const bytes = metadataAt + encoded.length;
  const { hashSeed } = footer;
  return { index, offsets, filter, properties, hashSeed, footerAt: metadataAt + footerAt, bytes };
}

/**
 * Reads and verifies a table's metadata. Throws CORRUPTION or the disk's error. `readLatency` times
 * only the reads, because decoding can take as long as a slow read.
 */
export function readMetadata(
  file: DiskFile,
  number: number,
  readLatency?: ReadLatencyMonitor,
): TableMetadata {
  const steps = readMetadataSteps(file.bytesSync(), number);
  for (let bytesRead = 0; ;) {
    const step = steps.next(bytesRead);
    if (step.done === true) return step.value;
    const { target, at } = step.value;
    const startedAt = readLatency?.beginSyncRead() ?? 0;
    try {
      bytesRead = readFullySync(file, target, 0, target.length, at);
    } finally {
      readLatency?.endSyncRead(startedAt);
    }
  }
}

export async function readMetadataAsync(
  file: DiskFile,
  number: number,
  readLatency?: ReadLatencyMonitor,
): Promise<TableMetadata> {
  const steps = readMetadataSteps(file.bytesSync(), number);
  for (let bytesRead = 0; ;) {
    const step = steps.next(bytesRead);
    if (step.done === true) return step.value;
    const { target, at } = step.value;
    const read = () => readFully(file, target, target.length, at);
    bytesRead = await (readLatency?.timeAsyncRead(read) ?? read());
  }
}

/**
 * Reads table metadata for both synchronous and asynchronous callers. Each step yields a buffer and
 * a file offset. The caller fills the buffer and passes back the number of bytes read.
 */
function* readMetadataSteps(
  bytes: number,
  number: number,
): Generator<{ readonly target: Uint8Array; readonly at: number }, TableMetadata, number> {
  const file = tableName(number);
  const corruptAt = (offset: number, problem: string) => corruptionError({ file, offset }, problem);
  const footerAt = bytes - footerBytes;
  const end = new Uint8Array(footerBytes);
  if (footerAt < 0 || (yield { target: end, at: footerAt }) !== footerBytes) {
    throw corruptAt(0, `a file of ${bytes} bytes is too short to be a table`);
  }
  const metadataAt = readFooter(end, 0, number, footerAt).index.offset;
  if (metadataAt > footerAt) {
    throw corruptAt(footerAt, "the index offset is past the footer");
  }
  const encoded = new Uint8Array(bytes - metadataAt);
  if ((yield { target: encoded, at: metadataAt }) !== encoded.length) {
    throw corruptAt(metadataAt, "unexpected end of file in the table metadata");
  }
  return decodeMetadata(encoded, metadataAt, number);
}

/** Decodes the metadata from a buffer that holds the entire table file. */
export function decodeMetadataFromFile(bytes: Uint8Array, number: number): TableMetadata {
  const steps = readMetadataSteps(bytes.length, number);
  for (let step = steps.next(0); ; step = steps.next(step.value.target.length)) {
    if (step.done === true) return step.value;
    step.value.target.set(bytes.subarray(step.value.at));
  }
}

/** Opens a table file. A missing file is corruption, because the manifest lists it. */
export function openTableFile(disk: Disk, path: string, number: number): DiskFile {
  try {
    return disk.openSync(path, "read");
  } catch (cause) {
    if (hasCode(cause, "ENOENT")) {
      throw corruptionError({ file: tableName(number) }, "the table is missing");
    }
    throw tableReadError(number, 0, cause);
  }
}

/** Reads a table's properties without the manifest, for salvage and inspection. */
export function describeTable(disk: Disk, path: string, number: number) {
  const file = openTableFile(disk, path, number);
  try {
    const { bytes, hashSeed, properties } = readMetadata(file, number);
    return { info: toTableInfo(properties, number, bytes), hashSeed, properties };
  } catch (cause) {
    throw tableReadError(number, 0, cause);
  } finally {
    file.closeSync();
  }
}

/** Reads only the footer and the properties, which are a small part of the metadata. */
export function readTableProperties(
  disk: Disk,
  path: string,
  number: number,
): Pick<TableMetadata, "hashSeed" | "properties"> {
  const file = openTableFile(disk, path, number);
  const corruptAt = (offset: number, problem: string) =>
    corruptionError({ file: tableName(number), offset }, problem);
  const read = (offset: number, length: number): Uint8Array => {
    const bytes = new Uint8Array(length);
    if (offset >= 0 && readFullySync(file, bytes, 0, length, offset) === length) return bytes;
    throw corruptAt(Math.max(0, offset), "unexpected end of file in the table metadata");
  };
  try {
    const footerAt = file.bytesSync() - footerBytes;
    const footer = readFooter(read(footerAt, footerBytes), 0, number, footerAt);
    const { offset, bytes, checksum: expected } = footer.properties;
    const encoded = read(offset, bytes);
    if (checksum(encoded, 0, bytes, locationSeed(number, offset)) !== expected)
      throw corruptAt(offset, "properties checksum does not match");
    const properties = decodeProperties(encoded, 0, bytes);
    if (typeof properties === "string") throw corruptAt(offset, properties);
    return { hashSeed: footer.hashSeed, properties };
  } catch (cause) {
    throw tableReadError(number, 0, cause);
  } finally {
    file.closeSync();
  }
}

/** Wraps a system error as an IO error. Engine errors are returned unchanged. */
export function tableReadError(number: number, offset: number, cause: unknown): EngineError {
  return fileReadError({ file: tableName(number), offset }, cause);
}

function readOffsets(encoded: Uint8Array, footer: Footer): Uint32Array | string {
  const { blockCount, index } = footer;
  if (blockCount === 0) return "the table has no blocks";
  if (4 * (blockCount + 1) > index.bytes) return `the index is too short for ${blockCount} blocks`;
  const offsets = new Uint32Array(blockCount + 1);
  for (let i = 0; i <= blockCount; i++) offsets[i] = readU32(encoded, 4 * i);
  if (offsets[0] !== 0 || offsets[blockCount] !== index.offset)
    return "block offsets do not cover the data section";
  for (let i = 0; i < blockCount; i++) {
    if (offsets[i + 1]! <= offsets[i]! + trailerBytes) return `block ${i} is too short`;
  }
  return offsets;
}
