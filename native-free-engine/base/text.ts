/** String validation. Rejects lone surrogates, which could give two keys the same UTF-8 bytes. */
import { EngineError } from "../errors.ts";

/** Returns the UTF-8 length in bytes. Throws KEY_ENCODING for a lone surrogate. */
export function utf8Bytes(text: string): number {
  const bytes = Buffer.byteLength(text, "utf8");
  if (bytes !== text.length) rejectLoneSurrogates(text);
  return bytes;
}

/** Returns the index of the first lone surrogate, or -1. */
export function findLoneSurrogate(text: string): number {
  for (let i = 0; i < text.length; i++) {
    const unit = text.charCodeAt(i);
    if (unit < 0xd800 || unit > 0xdfff) continue;
    const next = text.charCodeAt(i + 1);
    if (unit > 0xdbff || !(next >= 0xdc00 && next <= 0xdfff)) return i;
    i++;
  }
  return -1;
}

export function rejectLoneSurrogates(text: string): void {
  const at = findLoneSurrogate(text);
  if (at === -1) return;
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

/** Formats an invalid argument for an error message, so that `"1"` does not look like 1. */
export function describeValue(value: unknown): string {
  if (typeof value === "string")
    return `the string ${JSON.stringify(value.length > 64 ? `${value.slice(0, 64)}...` : value)}`;
  if (typeof value === "bigint") return `the bigint ${value}`;
  return typeof value === "number" || typeof value === "boolean" ? `${value}` : describeType(value);
}
