/**
 * Block codecs. `values` compresses each value separately, so a lookup decompresses only one.
 * `deflate` compresses the whole body: smallest but slowest, and built into every Node version.
 */
import { deflateRawSync, inflateRawSync } from "node:zlib";
import type { Codec } from "../api.ts";
import { readU32 } from "../base/bytes.ts";
import { codecDeflate, codecNone, codecValues } from "./format.ts";
import { isPacked, type PackedBody, packBody, unpackBody } from "./packed-block.ts";

/** Use the fastest setting, because every compaction recompresses the blocks. */
const deflateOptions = { level: 1 };

export function codecName(codec: number): Codec {
  if (codec === codecValues) return "values";
  return codec === codecDeflate ? "deflate" : "none";
}

export interface StoredBody {
  readonly codec: number;
  readonly storedBytes: number;
  /** Uncompressed size. */
  readonly rawBytes: number;
}

/** Compresses a body in place. Leaves it uncompressed if that would save less than an eighth. */
export function compress(bytes: Uint8Array, at: number, length: number, choice: Codec): StoredBody {
  if (choice === "values") {
    const body = packBody(bytes, at, length);
    if (body !== undefined) return storeBody(codecValues, body);
  } else if (choice === "deflate") {
    const deflated = deflate(bytes, at, length);
    if (deflated !== undefined)
      return storeBody(codecDeflate, { bytes: deflated, rawBytes: length });
  }
  return { codec: codecNone, storedBytes: length, rawBytes: length };

  function storeBody(codec: number, body: PackedBody): StoredBody {
    bytes.set(body.bytes, at);
    return { codec, storedBytes: body.bytes.length, rawBytes: body.rawBytes };
  }
}

/**
 * Decompresses `bytes[at, end)` into a new buffer, or returns undefined if it is malformed. The
 * trailer at `end` must have passed `validateBlock`.
 */
export function decompress(bytes: Uint8Array, at: number, end: number): Uint8Array | undefined {
  const rawBytes = readU32(bytes, end + 1);
  const raw = decodeByCodec(bytes, at, end, rawBytes);
  return raw?.length === rawBytes && !isPacked(raw, 0) ? raw : undefined;
}

function decodeByCodec(
  bytes: Uint8Array,
  at: number,
  end: number,
  rawBytes: number,
): Uint8Array | undefined {
  if (bytes[end] === codecNone) return bytes.slice(at, end);
  if (bytes[end] === codecValues) return unpackBody(bytes, at, end, false)?.slice();
  return inflate(bytes, at, end - at, rawBytes);
}

function deflate(bytes: Uint8Array, at: number, length: number): Uint8Array | undefined {
  const packed = deflateRawSync(
    new Uint8Array(bytes.buffer, bytes.byteOffset + at, length),
    deflateOptions,
  );
  return packed.length <= length - length / 8 ? toUint8Array(packed) : undefined;
}

function inflate(
  bytes: Uint8Array,
  at: number,
  length: number,
  rawBytes: number,
): Uint8Array | undefined {
  const packed = new Uint8Array(bytes.buffer, bytes.byteOffset + at, length);
  try {
    return toUint8Array(inflateRawSync(packed, { maxOutputLength: rawBytes }));
  } catch {
    // Any zlib error means corruption. The caller reports the file and offset.
    return undefined;
  }
}

/** Mixing Buffer and Uint8Array makes call sites polymorphic in V8, and therefore slower. */
function toUint8Array(buffer: Buffer): Uint8Array {
  return new Uint8Array(buffer.buffer, buffer.byteOffset, buffer.length);
}
