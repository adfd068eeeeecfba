/**
 * Scan cursors: a checksum and the last yielded key, as base64url. The checksum also covers the
 * bucket and prefix, because a truncated cursor or one from another scan would silently skip keys.
 */
import { createHash } from "node:crypto";
import { type Key, keyOf } from "../core/base/key.ts";
import { keyBytesMax } from "../core/base/limits.ts";
import { invalidArgument } from "../errors.ts";

const checksumBytes = 6;

/** An undefined or empty `key` denotes the start of the scan. */
export function formatCursor(
  bucket: string,
  prefix: Uint8Array,
  key: Uint8Array = new Uint8Array(0),
): string {
  const hash = createHash("sha256")
    .update(`${bucket}\0${prefix.length}\0`)
    .update(prefix)
    .update(key);
  return Buffer.concat([hash.digest().subarray(0, checksumBytes), key]).toString("base64url");
}

/** Returns the key after which the scan resumes, or undefined to scan from the start. */
export function parseCursor(bucket: string, prefix: Uint8Array, cursor: unknown): Key | undefined {
  if (cursor === undefined) return undefined;
  if (typeof cursor === "string") {
    const key = new Uint8Array(Buffer.from(cursor, "base64url").subarray(checksumBytes));
    const isValid = key.length <= keyBytesMax && formatCursor(bucket, prefix, key) === cursor;
    if (isValid) return key.length === 0 ? undefined : keyOf(bucket, key);
  }
  throw invalidArgument(
    "invalid cursor; pass the `cursor` of a scan with the same bucket and prefix",
  );
}
