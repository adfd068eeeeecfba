/**
 * Block codecs. `values` compresses each value separately, so a lookup decompresses only one value.
 * `deflate` compresses the whole block with Node's zlib, which is slower but saves more space.
 */

import type { Codec } from "../api.ts";
import { readU32 } from "../base/bytes.ts";
import { zlib } from "../base/lazy-package.ts";
import { codecDeflate, codecNone, codecValues } from "./format.ts";
import { hasCompressedValues, type PackedBody, packBody, unpackBody } from "./packed-block.ts";

/** Use the fastest setting, because every compaction recompresses the blocks. */
const deflateOptions = { level: 1 };

export function codecName(codec: number): Codec {
  if (codec === codecValues) return "values";
  return codec === codecDeflate ? "deflate" : "none";
}

/** The codec and size of a block as written to disk, excluding its trailer. */
export interface StoredBody {
  readonly codec: number;
  readonly storedBytes: number;
  /** Uncompressed size. */
  readonly rawBytes: number;
}

/** Blocks in a row that must fail to compress before any is skipped, and the most to skip. */
const failuresBeforeSkipping = 8;
const skippedBlocksMax = 32;

/**
 * Compresses the blocks of one table. Tries only some of the blocks while they do not shrink,
 * because the attempts took a third of the time to merge incompressible values.
 */
export class BlockCompressor {
  readonly #codec: Codec;
  #consecutiveFailures = 0;
  #blocksToSkip = 0;

  constructor(codec: Codec) {
    this.#codec = codec;
  }

  /** Compresses a block in place. A block that has packed values is never skipped. */
  compress(bytes: Uint8Array, at: number, length: number, isPacked: boolean): StoredBody {
    if (this.#blocksToSkip > 0 && !isPacked) {
      this.#blocksToSkip -= 1;
      return compress(bytes, at, length, "none");
    }
    const body = compress(bytes, at, length, this.#codec);
    this.#consecutiveFailures = body.codec === codecNone ? this.#consecutiveFailures + 1 : 0;
    const excess = this.#consecutiveFailures - failuresBeforeSkipping;
    this.#blocksToSkip = excess < 0 ? 0 : Math.min(skippedBlocksMax, 2 ** excess);
    return body;
  }
}

/** Compresses a block in place, unless compression would save less than an eighth of its size. */
function compress(bytes: Uint8Array, at: number, length: number, choice: Codec): StoredBody {
  const encode = choice === "values" ? packBody : deflate;
  const body = choice === "none" ? undefined : encode(bytes, at, length);
  if (body === undefined) return { codec: codecNone, storedBytes: length, rawBytes: length };
  bytes.set(body.bytes, at);
  const codec = choice === "values" ? codecValues : codecDeflate;
  return { codec, storedBytes: body.bytes.length, rawBytes: body.rawBytes };
}

/**
 * Decompresses `bytes[at, end)` into a new buffer, or returns undefined if it is malformed. The
 * trailer at `end` must have passed `validateBlock`.
 */
export function decompress(bytes: Uint8Array, at: number, end: number): Uint8Array | undefined {
  const raw = decodeByCodec(bytes, at, end);
  return raw?.length === readU32(bytes, end + 1) && !hasCompressedValues(raw, 0) ? raw : undefined;
}

function decodeByCodec(bytes: Uint8Array, at: number, end: number): Uint8Array | undefined {
  if (bytes[end] === codecNone) return bytes.slice(at, end);
  if (bytes[end] === codecValues) return unpackBody(bytes, at, end, false)?.slice();
  try {
    const maxOutputLength = readU32(bytes, end + 1);
    return toUint8Array(zlib().inflateRawSync(bytes.subarray(at, end), { maxOutputLength }));
  } catch {
    // Any zlib error means corruption. The caller reports the file and offset.
    return undefined;
  }
}

/** Decompresses the start of a deflated block that may be cut off. Returns no bytes after an error. */
export function inflateStart(bytes: Uint8Array): Uint8Array {
  try {
    return toUint8Array(
      zlib().inflateRawSync(bytes, { finishFlush: zlib().constants.Z_SYNC_FLUSH }),
    );
  } catch {
    return new Uint8Array(0);
  }
}

function deflate(bytes: Uint8Array, at: number, length: number): PackedBody | undefined {
  const deflated = toUint8Array(
    zlib().deflateRawSync(bytes.subarray(at, at + length), deflateOptions),
  );
  return deflated.length <= length - length / 8 ? { bytes: deflated, rawBytes: length } : undefined;
}

/** Converts a Buffer to a Uint8Array view. V8 runs a function slower if it receives both types. */
function toUint8Array(buffer: Buffer): Uint8Array {
  return new Uint8Array(buffer.buffer, buffer.byteOffset, buffer.length);
}
