/** Builds a file as docs/formats/backup.md specifies, without kvctl's writer. */
import { createHash } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { scratch } from "./run-kvctl.ts";

/** `overrides` replaces fields of the manifest. */
export function buildBackup(entries: readonly object[], overrides: object = {}): string {
  const source = { clusterId: "ab", n: 3, startedAt: "2020-01-01T00:00:00.000Z", degraded: false };
  const manifest = { ...source, keys: entries.length, buckets: [], ...overrides };
  const lines = [...entries, { manifest }].map((line) => `${JSON.stringify(line)}\n`);
  const body = Buffer.concat([Buffer.from("everwrite-backup 1\n"), gzipSync(lines.join(""))]);
  const file = join(scratch(), "backup");
  writeFileSync(file, Buffer.concat([body, createHash("sha256").update(body).digest()]));
  return file;
}
