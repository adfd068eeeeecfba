/**
 * Table file framing: data blocks with trailers, then the index, filter, properties and footer,
 * without padding. See docs/formats/engine.md.
 *
 * Exactly one checksum covers each byte, seeded with the file number and offset. The footer has the
 * same size in every format version, and its checksum is verified before its version field, so a
 * flipped bit is reported as CORRUPTION and never as FORMAT_TOO_NEW.
 */
import { readU32, readU64, writeU32, writeU64 } from "../base/bytes.ts";
import { tableName } from "../base/file-names.ts";
import { checksum, locationSeed } from "../base/hash.ts";
import { packableBytesMax } from "../base/value-compression.ts";
import { corruptionError, EngineError } from "../errors.ts";

export const tableMagic = "EVRWTSST";
/** The newest table format. A table without blob references has format 1. */
export const tableVersion = 2;
/** Each block ends with a u8 codec, a u32 uncompressed length and a u32 checksum. */
export const trailerBytes = 9;
export const footerBytes = 80;

export const codecNone = 0;
export const codecDeflate = 1;
/** Codec ID of a block in which each value is compressed separately. */
export const codecValues = 2;

/** Maximum size of an uncompressed block. Offsets within a block must fit in an int32. */
export const rawBytesMax = 2 ** 31 - 1;
/** Deflate's maximum compression ratio. Used to reject impossible uncompressed lengths. */
const deflateRatioMax = 1032;
/** Maximum total size of a table's data blocks, because the index stores offsets as u32. */
export const dataBytesMax = 2 ** 32 - 1;

/** Location and checksum of the index, filter or properties. */
export interface MetadataSection {
  readonly offset: number;
  readonly bytes: number;
  readonly checksum: number;
}

export interface Footer {
  readonly number: number;
  readonly hashSeed: number;
  readonly blockCount: number;
  readonly index: MetadataSection;
  readonly filter: MetadataSection;
  readonly properties: MetadataSection;
}

/** Appends the trailer to the `length`-byte block at `at`. Returns the size with the trailer. */
export function writeBlockTrailer(
  bytes: Uint8Array,
  at: number,
  length: number,
  block: { codec: number; rawBytes: number; number: number; offset: number },
): number {
  const end = at + length;
  bytes[end] = block.codec;
  writeU32(bytes, end + 1, block.rawBytes);
  const seed = locationSeed(block.number, block.offset);
  writeU32(bytes, end + 5, checksum(bytes, at, length + 5, seed));
  return length + trailerBytes;
}

/**
 * Validates a block's checksum and trailer. `length` includes the trailer. Returns an error
 * message, or undefined if the block is valid.
 */
export function validateBlock(
  bytes: Uint8Array,
  at: number,
  length: number,
  seed: number,
): string | undefined {
  const end = at + length - trailerBytes;
  if (length <= trailerBytes) return `a block of ${length} bytes is too short`;
  const computed = checksum(bytes, at, length - 4, seed);
  if (computed !== readU32(bytes, end + 5)) return "block checksum does not match";
  const codec = bytes[end]!;
  const raw = readU32(bytes, end + 1);
  const stored = length - trailerBytes;
  if (codec === codecNone)
    return raw === stored ? undefined : `block has ${stored} bytes, but its trailer says ${raw}`;
  if (codec > codecValues) return `unknown codec ${codec}`;
  const rawLimit =
    codec === codecValues ? packableBytesMax : Math.min(rawBytesMax, stored * deflateRatioMax);
  const isPlausible = raw > 0 && raw <= rawLimit;
  return isPlausible ? undefined : `a block of ${stored} bytes cannot decompress to ${raw} bytes`;
}

/** Encodes the footer at `bytes[at]`. `offset` is its file offset. */
export function writeFooter(
  bytes: Uint8Array,
  at: number,
  footer: Footer,
  offset: number,
  version: number,
): void {
  writeU64(bytes, at, footer.number);
  writeU32(bytes, at + 8, footer.hashSeed);
  writeU32(bytes, at + 12, footer.blockCount);
  writeSection(bytes, at + 16, footer.index);
  writeSection(bytes, at + 32, footer.filter);
  writeSection(bytes, at + 48, footer.properties);
  writeU32(bytes, at + 64, version);
  for (let i = 0; i < 8; i++) bytes[at + 68 + i] = tableMagic.charCodeAt(i);
  const seed = locationSeed(footer.number, offset);
  writeU32(bytes, at + 76, checksum(bytes, at, 76, seed));
}

/** Decodes the footer read from file offset `offset`. Throws CORRUPTION or FORMAT_TOO_NEW. */
export function readFooter(bytes: Uint8Array, at: number, number: number, offset: number): Footer {
  const location = { file: tableName(number), offset };
  for (let i = 0; i < 8; i++) {
    if (bytes[at + 68 + i] !== tableMagic.charCodeAt(i)) {
      throw corruptionError(location, `the table footer lacks the magic bytes "${tableMagic}"`);
    }
  }
  const seed = locationSeed(number, offset);
  if (readU32(bytes, at + 76) !== checksum(bytes, at, 76, seed)) {
    throw corruptionError(location, "footer checksum does not match");
  }
  const version = readU32(bytes, at + 64);
  if (version > tableVersion) {
    const message =
      `${location.file}: table format ${version} is newer than the supported format ` +
      `${tableVersion}; upgrade Everwrite`;
    throw new EngineError("FORMAT_TOO_NEW", message, { place: location });
  }
  const footer: Footer = {
    number: readU64(bytes, at),
    hashSeed: readU32(bytes, at + 8),
    blockCount: readU32(bytes, at + 12),
    index: readSection(bytes, at + 16),
    filter: readSection(bytes, at + 32),
    properties: readSection(bytes, at + 48),
  };
  if (footer.number !== number) {
    throw corruptionError(location, `the footer belongs to table ${footer.number}`);
  }
  const { index, filter, properties } = footer;
  if (
    index.offset + index.bytes !== filter.offset ||
    filter.offset + filter.bytes !== properties.offset ||
    properties.offset + properties.bytes !== offset
  ) {
    throw corruptionError(location, "the index, filter, properties and footer are not contiguous");
  }
  return footer;
}

function writeSection(bytes: Uint8Array, at: number, section: MetadataSection): void {
  writeU64(bytes, at, section.offset);
  writeU32(bytes, at + 8, section.bytes);
  writeU32(bytes, at + 12, section.checksum);
}

function readSection(bytes: Uint8Array, at: number): MetadataSection {
  return {
    offset: readU64(bytes, at),
    bytes: readU32(bytes, at + 8),
    checksum: readU32(bytes, at + 12),
  };
}
