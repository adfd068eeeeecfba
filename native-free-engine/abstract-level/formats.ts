/**
 * Converts between engine bytes and abstract-level's storage formats: `utf8` (string), `buffer`
 * (Buffer) and `view` (Uint8Array). abstract-level maps every other encoding to one of these.
 */
import type { BytesInput } from "../api.ts";

export type FormatName = "utf8" | "buffer" | "view";
export type Shown = string | Buffer | Uint8Array;
export type Show = (bytes: Uint8Array) => Shown;
export type ShowFound = (bytes: Uint8Array | undefined) => Shown | undefined;

/** Node 20 has `isWellFormed`, but TypeScript declares it only from es2024. */
type Text = string & { isWellFormed(): boolean };

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/**
 * Replaces lone surrogates with U+FFFD, as Level users expect; the engine would reject them. The
 * check takes 8 ns for ASCII.
 */
export function bytesOf(given: Shown): BytesInput {
  if (typeof given === "string") {
    return (given as Text).isWellFormed() ? given : Buffer.from(given);
  }
  return given instanceof Uint8Array ? given : bytesOfView(given);
}

/** Like `toBytesInput`, but copies, because the caller may reuse its buffer. */
export function copyOf(given: Shown): BytesInput {
  const bytes = bytesOf(given);
  return typeof bytes === "string" ? bytes : Buffer.from(bytes);
}

/** Returns the converter for point reads. The engine has already copied their bytes. */
export function showFound(format: FormatName): ShowFound {
  switch (format) {
    case "utf8":
      return foundText;
    case "buffer":
      return foundBuffer;
    case "view":
      return foundBytes;
  }
}

/** Returns the converter for scans. It copies, so a retained value does not pin a 64 KiB slab. */
export function showShared(format: FormatName): Show {
  switch (format) {
    case "utf8":
      return textOf;
    case "buffer":
      return bufferOf;
    case "view":
      return copyOfBytes;
  }
}

/** The `view` encoding accepts any ArrayBufferView, including those from another realm. */
function bytesOfView(view: ArrayBufferView): Uint8Array {
  if (!ArrayBuffer.isView(view)) return view;
  return new Uint8Array(view.buffer, view.byteOffset, view.byteLength);
}

function textOf(bytes: Uint8Array): string {
  return decoder.decode(bytes);
}

function bufferOf(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes);
}

function copyOfBytes(bytes: Uint8Array): Uint8Array {
  return bytes.slice();
}

function foundText(bytes: Uint8Array | undefined): string | undefined {
  return bytes === undefined ? undefined : decoder.decode(bytes);
}

function foundBuffer(bytes: Uint8Array | undefined): Buffer | undefined {
  return bytes === undefined
    ? undefined
    : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}

function foundBytes(bytes: Uint8Array | undefined): Uint8Array | undefined {
  return bytes;
}
