/** String validation. Rejects lone surrogates, which could give two keys the same UTF-8 bytes. */
import { TextDecoder, types } from "node:util";
import { EngineError } from "../errors.ts";

/** Returns the UTF-8 length in bytes. Throws KEY_ENCODING for a lone surrogate. */
export function utf8Bytes(text: string): number {
  const bytes = Buffer.byteLength(text, "utf8");
  if (bytes !== text.length) rejectLoneSurrogates(text);
  return bytes;
}

export function rejectLoneSurrogates(text: string): void {
  if (text.isWellFormed()) return;
  const at = text.search(/\p{Surrogate}/u);
  throw new EngineError(
    "KEY_ENCODING",
    `string contains a lone surrogate at index ${at} and has no UTF-8 form; pass bytes instead`,
  );
}

/** Names the type of a value for an error message. */
export function describeType(value: unknown): string {
  if (value === null) return "null";
  if (typeof value !== "object") return typeof value;
  return value.constructor?.name || "object";
}

/** Returns the remedy for an argument that is a Promise, with its leading "; ". Otherwise returns "". */
export function awaitRemedy(value: unknown): string {
  return types.isPromise(value) ? "; await it first" : "";
}

/** Formats an invalid argument for an error message, so that `"1"` does not look like 1. */
export function describeValue(value: unknown): string {
  if (typeof value === "string")
    return `the string ${JSON.stringify(value.length > 64 ? `${value.slice(0, 64)}...` : value)}`;
  if (typeof value === "bigint") return `the bigint ${value}`;
  return typeof value === "number" || typeof value === "boolean"
    ? `${value}`
    : `${describeType(value)}${awaitRemedy(value)}`;
}

type Slice = (this: Uint8Array, start: number, end: number) => string;

const utf8Decoder = new TextDecoder("utf-8", { ignoreBOM: true });
/** Only Node is known to accept any `Uint8Array` here, and to keep a leading byte order mark. */
const nativeSlice: Slice | undefined =
  "bun" in process.versions || "deno" in process.versions
    ? undefined
    : Reflect.get(Buffer.prototype, "utf8Slice");

/** Decodes `bytes[start, end)` without a view of that range. Invalid UTF-8 decodes to U+FFFD. */
export function utf8Slice(bytes: Uint8Array, start: number, end: number): string {
  return nativeSlice?.call(bytes, start, end) ?? utf8Decoder.decode(bytes.subarray(start, end));
}
