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
import { type Filter, filterHeaderBytes, readFilter, writeFilter } from "./bloom-filter.ts";
import {
  checkSection,
  type Footer,
  footerBytes,
  readFooter,
  sectionOf,
  type TablePlace,
  trailerBytes,
  writeFooter,
} from "./format.ts";
import { encodeKeyIndex, KeyIndex, type KeyIndexParts } from "./key-index.ts";
import { decodeProperties, encodeProperties, metaOf, type Properties } from "./properties.ts";
import type { TableMeta } from "./table-info.ts";

export interface Tail {
  readonly index: KeyIndex;
  /** Offset of each block, and the end of the last. */
  readonly offsets: Uint32Array;
  readonly filter: Filter;
  readonly properties: Properties;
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
export interface PlainTail extends Omit<Tail, "index"> {
  readonly index: KeyIndexParts;
}

/** Metadata of newly written tables, by file number. */
export type Tails = ReadonlyMap<number, PlainTail>;

/** A newly written table, with its metadata so that opening it needs no read. */
export interface BuiltTable {
  readonly meta: TableMeta;
  readonly tail: PlainTail;
}

/** Encodes the metadata into a SharedArrayBuffer. `metadataAt` is its file offset. */
export function encodeTail(
  tailAt: number,
  parts: {
    readonly number: number;
    readonly hashSeed: number;
    /** File offset of each block. */
    readonly offsets: readonly number[];
    readonly firstKeys: readonly Uint8Array[];
    readonly filter: Filter;
    readonly properties: Properties;
  },
): Uint8Array {
  const { number, hashSeed, offsets, filter } = parts;
  const keys = encodeKeyIndex(parts.firstKeys);
  const properties = encodeProperties(parts.properties);
  const filterAt = 4 * (offsets.length + 1) + keys.length;
  const propertiesAt = filterAt + filterHeaderBytes + filter.bits.length;
  const footerAt = propertiesAt + properties.length;
  const tail = new Uint8Array(new SharedArrayBuffer(footerAt + footerBytes));
  offsets.forEach((offset, i) => {
    writeU32(tail, 4 * i, offset);
  });
  writeU32(tail, 4 * offsets.length, tailAt);
  tail.set(keys, 4 * (offsets.length + 1));
  writeFilter(tail, filterAt, filter);
  tail.set(properties, propertiesAt);
  const section = (from: number, to: number) =>
    sectionOf(tail, from, to, { number, offset: tailAt + from });
  const footer: Footer = {
    number,
    hashSeed,
    blocks: offsets.length,
    index: section(0, filterAt),
    filter: section(filterAt, propertiesAt),
    properties: section(propertiesAt, footerAt),
  };
  writeFooter(tail, footerAt, footer, tailAt + footerAt);
  return tail;
}

/** Verifies and decodes the bytes from file offset `metadataAt` to the end of the file. */
export function decodeTail(tail: Uint8Array, tailAt: number, place: TablePlace): Tail {
  const footerAt = tail.length - footerBytes;
  const footer = readFooter(tail, footerAt, place, tailAt + footerAt);
  const file = tableName(place.number);
  const refuse = (offset: number, what: string) => corruptionError({ file, offset }, what);
  if (footer.index.at !== tailAt)
    throw refuse(tailAt, "the index is not at the start of the table metadata");
  checkSection(tail, 0, footer.index, { place, name: "index" });
  const filterAt = footer.filter.at - tailAt;
  checkSection(tail, filterAt, footer.filter, { place, name: "filter" });
  const propertiesAt = footer.properties.at - tailAt;
  checkSection(tail, propertiesAt, footer.properties, { place, name: "properties" });

  const offsets = readOffsets(tail, footer);
  if (typeof offsets === "string") throw refuse(tailAt, offsets);
  const keysAt = 4 * offsets.length;
  const index = KeyIndex.read(tail, keysAt, footer.index.bytes - keysAt);
  if (typeof index === "string") throw refuse(tailAt, index);
  if (index.count !== footer.blocks)
    throw refuse(tailAt, "the index and the footer have different block counts");
  const filter = readFilter(tail, filterAt, footer.filter.bytes);
  if (typeof filter === "string") throw refuse(footer.filter.at, filter);
  const properties = decodeProperties(tail, propertiesAt, footer.properties.bytes);
  if (typeof properties === "string") throw refuse(footer.properties.at, properties);
  const bytes = tailAt + tail.length;
  const { hashSeed } = footer;
  return { index, offsets, filter, properties, hashSeed, footerAt: tailAt + footerAt, bytes };
}

/** Reads and verifies a table's metadata. Throws CORRUPTION or the disk's error. */
export function readTail(file: DiskFile, place: TablePlace): Tail {
  const steps = tailSteps(file.bytesSync(), place);
  for (let got = 0; ; ) {
    const step = steps.next(got);
    if (step.done === true) return step.value;
    const { target, at } = step.value;
    got = readFullySync(file, target, 0, target.length, at);
  }
}

export async function readTailSlowly(file: DiskFile, place: TablePlace): Promise<Tail> {
  const steps = tailSteps(file.bytesSync(), place);
  for (let got = 0; ; ) {
    const step = steps.next(got);
    if (step.done === true) return step.value;
    const { target, at } = step.value;
    got = await readFully(file, target, target.length, at);
  }
}

/** Shared by the sync and async readers: yields read requests and receives the byte counts. */
function* tailSteps(
  bytes: number,
  place: TablePlace,
): Generator<{ readonly target: Uint8Array; readonly at: number }, Tail, number> {
  const name = tableName(place.number);
  const footerAt = bytes - footerBytes;
  const end = new Uint8Array(footerBytes);
  if (footerAt < 0 || (yield { target: end, at: footerAt }) !== footerBytes) {
    throw corruptionError(
      { file: name, offset: 0 },
      `a file of ${bytes} bytes is too short to be a table`,
    );
  }
  const tailAt = readFooter(end, 0, place, footerAt).index.at;
  if (tailAt > footerAt) {
    throw corruptionError({ file: name, offset: footerAt }, "the index offset is past the footer");
  }
  const tail = new Uint8Array(bytes - tailAt);
  if ((yield { target: tail, at: tailAt }) !== tail.length) {
    throw corruptionError(
      { file: name, offset: tailAt },
      "unexpected end of file in the table metadata",
    );
  }
  return decodeTail(tail, tailAt, place);
}

/** Decodes the metadata from a buffer that holds the entire table file. */
export function decodeWholeTable(bytes: Uint8Array, place: TablePlace): Tail {
  const file = tableName(place.number);
  const footerAt = bytes.length - footerBytes;
  if (footerAt < 0)
    throw corruptionError(
      { file, offset: 0 },
      `a file of ${bytes.length} bytes is too short to be a table`,
    );
  const tailAt = readFooter(bytes, footerAt, place, footerAt).index.at;
  if (tailAt > footerAt) {
    throw corruptionError({ file, offset: footerAt }, "the index offset is past the footer");
  }
  return decodeTail(bytes.subarray(tailAt), tailAt, place);
}

/** Opens a table file. A missing file is corruption, because the manifest lists it. */
export function openTableFile(disk: Disk, path: string, number: number): DiskFile {
  try {
    return disk.openSync(path, "read");
  } catch (cause) {
    if ((cause as { code?: unknown }).code === "ENOENT") {
      throw corruptionError({ file: tableName(number) }, "the table is missing");
    }
    throw readFailure(number, 0, cause);
  }
}

/** Reads a table's properties without the manifest, for salvage and inspection. */
export function describeTable(options: {
  readonly disk: Disk;
  readonly path: string;
  readonly number: number;
}): { readonly meta: TableMeta; readonly hashSeed: number; readonly properties: Properties } {
  const file = openTableFile(options.disk, options.path, options.number);
  try {
    const { bytes, hashSeed, properties } = readTail(file, options);
    return { meta: metaOf(properties, { number: options.number, bytes }), hashSeed, properties };
  } catch (cause) {
    throw readFailure(options.number, 0, cause);
  } finally {
    file.closeSync();
  }
}

/** Wraps a system error as an IO error. Engine errors are returned unchanged. */
export function readFailure(number: number, offset: number, cause: unknown): EngineError {
  if (isEngineError(cause)) return cause;
  const reason = cause instanceof Error ? cause.message : String(cause);
  const file = tableName(number);
  const what = `cannot read ${file} at byte ${offset}: ${reason}`;
  return new EngineError("IO", what, { cause, applied: "no", place: { file, offset } });
}

function readOffsets(tail: Uint8Array, footer: Footer): Uint32Array | string {
  const { blocks, index } = footer;
  if (blocks === 0) return "the table has no blocks";
  if (4 * (blocks + 1) > index.bytes) return `the index is too short for ${blocks} blocks`;
  const offsets = new Uint32Array(blocks + 1);
  for (let i = 0; i <= blocks; i++) offsets[i] = readU32(tail, 4 * i);
  if (offsets[0] !== 0 || offsets[blocks] !== index.at)
    return "block offsets do not cover the data section";
  for (let i = 0; i < blocks; i++) {
    if (offsets[i + 1]! <= offsets[i]! + trailerBytes) return `block ${i} is too short`;
  }
  return offsets;
}
