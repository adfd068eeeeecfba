/**
 * How the body of a block is stored: as it is; with its values packed one by one, so that lookups
 * unpack no more than they want; or as a whole in raw deflate, the only codec that is in every
 * Node, which saves most and costs most.
 */
import { deflateRawSync, inflateRawSync } from "node:zlib";
import type { Codec } from "../api.ts";
import { readU32 } from "../base/bytes.ts";
import { codecDeflate, codecNone, codecValues } from "./format.ts";
import { isPacked, type PackedBody, packBody, unpackBody } from "./packed-block.ts";

/** Asked to be quick, since blocks are compressed again at each level. */
const quick = { level: 1 };

/** The name of a codec that stands in a trailer. */
export function codecName(codec: number): Codec {
  if (codec === codecValues) return "values";
  return codec === codecDeflate ? "deflate" : "none";
}

export interface StoredBody {
  readonly codec: number;
  readonly storedBytes: number;
  /** Without any compression. */
  readonly rawBytes: number;
}

/**
 * Brings the body `bytes[at, +length)` in its stored form. Where that would save less than an
 * eighth it stays as it is.
 */
export function compress(bytes: Uint8Array, at: number, length: number, choice: Codec): StoredBody {
  if (choice === "values") {
    const body = packBody(bytes, at, length);
    if (body !== undefined) return stored(codecValues, body);
  } else if (choice === "deflate") {
    const smaller = deflate(bytes, at, length);
    if (smaller !== undefined) return stored(codecDeflate, { bytes: smaller, rawBytes: length });
  }
  return { codec: codecNone, storedBytes: length, rawBytes: length };

  function stored(codec: number, body: PackedBody): StoredBody {
    bytes.set(body.bytes, at);
    return { codec, storedBytes: body.bytes.length, rawBytes: body.rawBytes };
  }
}

/**
 * The body that is stored in `bytes[at, end)`, in a buffer of its own, or undefined if it makes no
 * sense. The trailer, of which `blockDamage` approved, stands at `end`.
 */
export function decompress(bytes: Uint8Array, at: number, end: number): Uint8Array | undefined {
  const rawBytes = readU32(bytes, end + 1);
  const raw = bodyBehind(bytes, at, end, rawBytes);
  return raw?.length === rawBytes && !isPacked(raw, 0) ? raw : undefined;
}

function bodyBehind(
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
  const packed = deflateRawSync(new Uint8Array(bytes.buffer, bytes.byteOffset + at, length), quick);
  return packed.length <= length - length / 8 ? plain(packed) : undefined;
}

function inflate(
  bytes: Uint8Array,
  at: number,
  length: number,
  rawBytes: number,
): Uint8Array | undefined {
  const packed = new Uint8Array(bytes.buffer, bytes.byteOffset + at, length);
  try {
    return plain(inflateRawSync(packed, { maxOutputLength: rawBytes }));
  } catch {
    // Whatever zlib says of it, the block is not what was written: the caller names the place.
    return undefined;
  }
}

/** A Buffer and a Uint8Array at one place make V8 slower, so Buffers stop here. */
function plain(buffer: Buffer): Uint8Array {
  return new Uint8Array(buffer.buffer, buffer.byteOffset, buffer.length);
}
