/**
 * Converts between engine bytes and abstract-level's storage formats: `utf8` (string), `buffer`
 * (Buffer) and `view` (Uint8Array). abstract-level maps every other encoding to one of these.
 */
import type { BytesInput } from "../api.ts";

export type StorageFormat = "utf8" | "buffer" | "view";
export type LevelData = string | Buffer | Uint8Array;
export type ScanConverter = (bytes: Uint8Array) => LevelData;
export type LookupConverter = (bytes: Uint8Array | undefined) => LevelData | undefined;

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/**
 * Converts a Level key or value to engine input. Lone surrogates, which the engine rejects, become
 * U+FFFD as Level users expect. The surrogate check takes 8 ns for an ASCII string.
 */
export function toBytesInput(data: LevelData): BytesInput {
  if (typeof data === "string") return data.isWellFormed() ? data : Buffer.from(data);
  return data instanceof Uint8Array ? data : viewToBytes(data);
}

/** Like `toBytesInput`, but copies the bytes, because the caller may reuse its buffer. */
export function copyInput(data: LevelData): BytesInput {
  const bytes = toBytesInput(data);
  return typeof bytes === "string" ? bytes : Buffer.from(bytes);
}

/** Converters for point reads. They need not copy, because the engine already returns a copy. */
export const lookupConverters: Record<StorageFormat, LookupConverter> = {
  utf8: (bytes) => bytes && decoder.decode(bytes),
  buffer: (bytes) => bytes && Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length),
  view: (bytes) => bytes,
};

/**
 * Converters for scan results. A scan returns views of shared 64 KiB buffers, so each converter
 * copies the bytes; otherwise one retained value would keep a whole buffer alive.
 */
export const scanConverters: Record<StorageFormat, ScanConverter> = {
  utf8: (bytes) => decoder.decode(bytes),
  // `Buffer.from(bytes)` would allocate from Node's Buffer pool, which also uses 64 KiB buffers.
  buffer: (bytes) => {
    const copy = Buffer.allocUnsafeSlow(bytes.length);
    copy.set(bytes);
    return copy;
  },
  view: (bytes) => bytes.slice(),
};

/** Converts any ArrayBufferView, even one from another vm context, to a Uint8Array. */
function viewToBytes(view: ArrayBufferView): Uint8Array {
  if (!ArrayBuffer.isView(view)) return view;
  return new Uint8Array(view.buffer, view.byteOffset, view.byteLength);
}
