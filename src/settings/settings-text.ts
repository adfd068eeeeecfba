/** Decodes the small text files that nodes and kvctl read: configuration, secrets, tokens, PEM and patches. */
import { isUtf8 } from "node:buffer";
import { TextDecoder } from "node:util";
import { getBOMEncoding } from "@exodus/bytes/encoding-lite.js";

/**
 * Decodes UTF-8, or UTF-16 with a byte order mark (BOM), and removes the BOM. Throws on invalid bytes,
 * because replacing them would make different secrets or paths equal. Errors never quote the text.
 */
export function decodeSettings(bytes: Buffer): string {
  const encoding = getBOMEncoding(bytes) ?? "utf-8";
  let text: string;
  try {
    text = new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch (cause) {
    const [before = ""] = new TextDecoder(encoding).decode(bytes).split("\ufffd", 1);
    const problem = `line ${before.split("\n").length} is not valid ${encoding.toUpperCase()}`;
    throw new Error(`${problem} (perhaps Windows-1252 or binary); save it as UTF-8 text`, {
      cause,
    });
  }
  if (!text.includes("\0")) return text.replace(/^\ufeff+/, "");
  throw new Error(
    "the text has NUL characters (perhaps UTF-16 without a byte order mark, UTF-32 or binary); save it as UTF-8 text",
  );
}

/**
 * Decodes a PEM file. Text outside the PEM blocks need not be UTF-8, because OpenSSL ignores it.
 */
export function decodePem(bytes: Buffer): string {
  const hasUtf8Block = bytes.includes("-----BEGIN ");
  const isDer = !hasUtf8Block && bytes[0] === 0x30 && !isUtf8(bytes);
  if (isDer) throw new Error("the file looks like DER or PKCS #12; convert it to PEM");
  const text = hasUtf8Block ? bytes.toString("utf8") : decodeSettings(bytes);
  // Remove all byte order marks, because OpenSSL skips a certificate that follows such a mark.
  return text.replaceAll("\ufeff", "").replace(/\r\n?/g, "\n");
}

/**
 * Matches a comment line in a secret file. Markers other than `#` count only if the line contains
 * whitespace, because a base64 or base64url secret can begin with `//` or `--`. The pattern also
 * matches `-----BEGIN PRIVATE KEY-----`, so that this well-known line never becomes a secret.
 */
const commentLinePattern = /^(#|(\/\/|\/\*|<!--|--|;).*\s)/;

/** The trimmed lines of a secret or token file, without blank lines and comments. */
export function secretLines(text: string): string[] {
  const lines = text.split("\n").map((line) => line.trim());
  return lines.filter((line) => line !== "" && !commentLinePattern.test(line));
}
