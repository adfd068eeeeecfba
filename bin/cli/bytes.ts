/**
 * Converts keys and values between bytes and text without loss. Arguments and exports represent
 * binary data as hex or base64. Human-readable output uses escape sequences.
 */

import { isUtf8 } from "node:buffer";
import { escapeControls } from "../../src/process/terminal-text.ts";
import { usageError } from "./exit.ts";

export { escapeControls };

export type Encoding = "text" | "hex" | "base64";

/** Converts bytes to a string for use as a Map key. Latin-1 keeps distinct inputs distinct. */
export function toMapKey(bytes: string | Uint8Array): string {
  if (typeof bytes !== "string") return asBuffer(bytes).toString("latin1");
  // ASCII text needs no copy.
  return Buffer.byteLength(bytes) === bytes.length ? bytes : Buffer.from(bytes).toString("latin1");
}

export function parseEncoding(options: { hex?: unknown; base64?: unknown }): Encoding {
  if (options.hex && options.base64) throw usageError("--hex and --base64 are mutually exclusive");
  if (options.hex) return "hex";
  return options.base64 ? "base64" : "text";
}

/** Decodes a command-line argument to bytes. `label` is the argument's name in error messages. */
export function decodeArgument(text: string, encoding: Encoding, label: string): Uint8Array {
  if (encoding === "text") return Buffer.from(text, "utf8");
  const bytes = decode(text, encoding);
  if (bytes !== undefined) return bytes;
  throw usageError(`${label} is not ${encoding}: ${quote(text)}`);
}

/** Decodes hex or base64. Returns undefined if any part of the text is invalid. */
export function decode(text: string, encoding: "hex" | "base64"): Uint8Array | undefined {
  if (encoding === "hex") {
    // Search for an invalid character instead of matching digit pairs. A pattern with a repeated
    // group would overflow the regular expression stack on the largest values.
    return text.length % 2 === 0 && !/[^0-9a-f]/i.test(text) ? Buffer.from(text, "hex") : undefined;
  }
  const bytes = Buffer.from(text, "base64");
  const encoded = bytes.toString("base64");
  if (encoded === text) return bytes;
  const canonical = text.replace(/-/g, "+").replace(/_/g, "/").replace(/=+$/, "");
  return encoded.replace(/=+$/, "") === canonical ? bytes : undefined;
}

/** Returns undefined if the bytes are not valid UTF-8. */
export function tryDecodeUtf8(bytes: Uint8Array): string | undefined {
  return isUtf8(bytes) ? asBuffer(bytes).toString("utf8") : undefined;
}

export function encode(bytes: Uint8Array, encoding: "hex" | "base64"): string {
  return asBuffer(bytes).toString(encoding);
}

/** Formats bytes as one terminal-safe line, escaping control characters and invalid UTF-8. */
export function escapeBytes(bytes: Uint8Array): string {
  const text = tryDecodeUtf8(bytes);
  if (text !== undefined) return text.replace(unprintable, escapeCharacter);
  // Decode as Latin-1, which maps one byte to one character, to escape each byte separately.
  return asBuffer(bytes)
    .toString("latin1")
    .replace(/[^ -[\]-~]/g, escapeCharacter);
}

/** Quotes and escapes a string for a message, truncating it to 64 characters. */
export function quote(text: string): string {
  const short = text.length > 64 ? `${text.slice(0, 64)}…` : text;
  // Escape the invisible characters that JSON.stringify leaves unchanged.
  return JSON.stringify(short).replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, escapeCharacter);
}

/** Escapes control characters. In data that is not UTF-8, also escapes every non-ASCII byte. */
export function escapeForTerminal(data: string | Uint8Array): string {
  if (typeof data === "string") return escapeControls(data);
  const text = tryDecodeUtf8(data);
  if (text !== undefined) return escapeControls(text);
  return asBuffer(data)
    .toString("latin1")
    .replace(/[^\t\n -~]/g, escapeCharacter);
}

/** Formats a key for an error message. Includes the bucket name unless it is empty. */
export function describeKey(key: string | Uint8Array, bucket = ""): string {
  const name = `key "${escapeBytes(typeof key === "string" ? Buffer.from(key) : key)}"`;
  return bucket === "" ? name : `${name} in bucket ${quote(bucket)}`;
}

/** Control characters, format characters such as bidi marks, line separators and backslash. */
const unprintable = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\\]/gu;

function escapeCharacter(character: string): string {
  if (character === "\\") return "\\\\";
  if (character === "\n") return "\\n";
  if (character === "\t") return "\\t";
  if (character === "\r") return "\\r";
  const code = character.codePointAt(0) ?? 0;
  return code < 256 ? `\\x${code.toString(16).padStart(2, "0")}` : `\\u{${code.toString(16)}}`;
}

function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}
