/**
 * Converts between engine bytes and abstract-level's storage formats: `utf8` (string), `buffer`
 * (Buffer) and `view` (Uint8Array). abstract-level maps every other encoding to one of these.
 */
import type { BytesInput } from "../api.ts";

export type StorageFormat = "utf8" | "buffer" | "view";
export type LevelData = string | Buffer | Uint8Array;
export type ScanConverter = (bytes: Uint8Array) => LevelData;
export type LookupConverter = (bytes: Uint8Array | undefined) => LevelData | undefined;

/** Node 20 has `isWellFormed`, but TypeScript declares it only from es2024. */
type Es2024String = string & { isWellFormed(): boolean };

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/**
 * Replaces lone surrogates with U+FFFD, as Level users expect; the engine would reject them. The
 * check takes 8 ns for ASCII.
 */
export function toBytesInput(data: LevelData): BytesInput {
  if (typeof data === "string") {
    return (data as Es2024String).isWellFormed() ? data : Buffer.from(data);
  }
  return data instanceof Uint8Array ? data : viewToBytes(data);
}

/** Like `toBytesInput`, but copies, because the caller may reuse its buffer. */
export function copyInput(data: LevelData): BytesInput {
  const bytes = toBytesInput(data);
  return typeof bytes === "string" ? bytes : Buffer.from(bytes);
}

/** Returns the converter for point reads. The engine has already copied their bytes. */
export function lookupConverter(format: StorageFormat): LookupConverter {
  switch (format) {
    case "utf8":
      return resultAsText;
    case "buffer":
      return resultAsBuffer;
    case "view":
      return resultAsBytes;
  }
}

/** Returns the converter for scans. It copies, so a retained value does not pin a 64 KiB slab. */
export function scanConverter(format: StorageFormat): ScanConverter {
  switch (format) {
    case "utf8":
      return decodeUtf8;
    case "buffer":
      return copyToBuffer;
    case "view":
      return copyBytes;
  }
}

/** The `view` encoding accepts any ArrayBufferView, including those from another realm. */
function viewToBytes(view: ArrayBufferView): Uint8Array {
  if (!ArrayBuffer.isView(view)) return view;
  return new Uint8Array(view.buffer, view.byteOffset, view.byteLength);
}

function decodeUtf8(bytes: Uint8Array): string {
  return decoder.decode(bytes);
}

function copyToBuffer(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes);
}

function copyBytes(bytes: Uint8Array): Uint8Array {
  return bytes.slice();
}

function resultAsText(bytes: Uint8Array | undefined): string | undefined {
  return bytes === undefined ? undefined : decoder.decode(bytes);
}

function resultAsBuffer(bytes: Uint8Array | undefined): Buffer | undefined {
  return bytes === undefined
    ? undefined
    : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}

function resultAsBytes(bytes: Uint8Array | undefined): Uint8Array | undefined {
  return bytes;
}
