/**
 * Scan cursors: a checksum and the last yielded key, as base64url. The checksum also covers the
 * bucket, the range and the direction, because a truncated cursor or one from another scan would
 * silently skip keys.
 */
import { createHash } from "node:crypto";
import { describeValue } from "../../../native-free-engine/base/text.ts";
import { invalidArgument } from "../../errors.ts";
import { type Key, keyOf } from "../../model/base/key.ts";
import { describeRange } from "../../model/base/key-range.ts";
import { keyBytesMax } from "../../model/base/limits.ts";
import type { BytesInput } from "../api.ts";
import type { BucketScan } from "./scan-pages.ts";

const checksumBytes = 6;

/** `after` is undefined at the start of the scan. */
export function formatCursor(
  { bucket, range, reverse }: BucketScan,
  after: BytesInput | undefined,
): string {
  const key = typeof after === "object" ? after : Buffer.from(after ?? "");
  const hash = createHash("sha256").update(`${bucket}\0${describeRange(range, reverse)}\0`);
  const checksum = hash.update(key).digest().subarray(0, checksumBytes);
  return Buffer.concat([checksum, key]).toString("base64url");
}

export function parseCursor(scan: BucketScan, cursor: unknown): Key | undefined {
  if (cursor === undefined) return undefined;
  if (typeof cursor !== "string" || cursor === "") {
    const expected = "the `cursor` of an earlier scan, or undefined for the first page";
    throw invalidArgument(`cursor must be ${expected}, got ${describeValue(cursor)}`);
  }
  const key = new Uint8Array(Buffer.from(cursor, "base64url").subarray(checksumBytes));
  const after = key.length > 0 && key.length <= keyBytesMax ? keyOf(scan.bucket, key) : undefined;
  if (formatCursor(scan, after?.bytes) === cursor) return after;
  throw invalidArgument(
    "invalid cursor; pass the `cursor` of a scan with the same bucket and prefix, bounds and direction. To start after a key, pass gt or lt",
  );
}
