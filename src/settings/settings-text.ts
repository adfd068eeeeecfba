/** Decoding of configuration, secret, token and PEM files, shared by nodes and kvctl. */
import { isUtf8 } from "node:buffer";

/**
 * Decodes UTF-8 and removes a leading byte order mark (BOM). Throws on any other encoding, because
 * replacing invalid bytes would make different secrets or paths equal. Errors never quote the file.
 */
export function decodeSettings(bytes: Buffer): string {
  if (bytes.includes(0) || ["fffe", "feff"].includes(bytes.toString("hex", 0, 2))) {
    throw new Error("the file is UTF-16, UTF-32 or binary; save it as UTF-8 text");
  }
  if (isUtf8(bytes)) return bytes.toString("utf8").replace(/^\ufeff+/, "");
  const lines = bytes.toString("latin1").split("\n");
  const line = lines.findIndex((text) => !isUtf8(Buffer.from(text, "latin1"))) + 1;
  throw new Error(
    `line ${line} is not valid UTF-8 (perhaps Windows-1252 or binary); save the file as UTF-8 text`,
  );
}

/**
 * Decodes a PEM file. Text outside the PEM blocks need not be UTF-8, because OpenSSL ignores it.
 */
export function decodePem(bytes: Buffer): string {
  if (bytes.includes("-----BEGIN ")) {
    // Remove all byte order marks, because OpenSSL skips a certificate that follows such a mark.
    return bytes.toString("utf8").replaceAll("\ufeff", "").replace(/\r\n?/g, "\n");
  }
  const isDer = bytes[0] === 0x30 && !isUtf8(bytes);
  if (isDer) throw new Error("the file looks like DER or PKCS #12; convert it to PEM");
  return decodeSettings(bytes);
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
