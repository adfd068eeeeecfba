/** Decodes one database file offline, reporting its readable contents and any corruption. */
import { basename } from "node:path";
import { manifestName, parseFileName } from "./base/file-names.ts";
import { loadHash } from "./base/hash.ts";
import { type Disk, readWholeFile } from "./env/disk.ts";
import { nodeDisk } from "./env/node-disk.ts";
import { retryWhileBusy } from "./env/retries.ts";
import { systemClock } from "./env/system-clock.ts";
import { parseCurrent } from "./manifest/manifest.ts";
import { type DescribedBlobFile, describeBlobFile } from "./tools/inspect-blob.ts";
import type { DescribedDamage } from "./tools/inspect-entry.ts";
import { type DescribedRecords, describeRecords } from "./tools/inspect-records.ts";
import { type DescribedTable, describeTableFile } from "./tools/inspect-table.ts";

/** A decoded CURRENT file, which names the active manifest. */
export interface DescribedCurrent {
  readonly kind: "current";
  readonly file: string;
  readonly bytes: number;
  readonly manifest?: string;
  readonly damage: readonly DescribedDamage[];
}

/** A file that is not a table, blob file, WAL, manifest or CURRENT file. */
export interface DescribedOther {
  readonly kind: "lock" | "temporary" | "other";
  readonly file: string;
  readonly bytes: number;
}

export type FileDescription =
  DescribedRecords | DescribedTable | DescribedBlobFile | DescribedCurrent | DescribedOther;

/** Maximum entries, blocks or records to list. Totals cover the whole file. */
const defaultLimit = 1000;

/**
 * Decodes a file, choosing the format by file name. Rejects with a system error if a read fails.
 */
export function describeFile(path: string, limit?: number): Promise<FileDescription> {
  return retryWhileBusy(systemClock, () => describeFileOn(nodeDisk(), path, limit));
}

export async function describeFileOn(
  disk: Disk,
  path: string,
  limit = defaultLimit,
): Promise<FileDescription> {
  await loadHash();
  const name = basename(path);
  const { kind, number } = parseFileName(name);
  if (kind === "blob") return describeBlobFile(disk, path, number, limit);
  const bytes = readWholeFile(disk, path);
  switch (kind) {
    case "log":
    case "manifest":
      return describeRecords(bytes, { kind, name, number }, limit);
    case "table":
      return describeTableFile(bytes, { name, number }, limit);
    case "current":
      return describeCurrent(bytes, name);
    default:
      return { kind, file: name, bytes: bytes.length };
  }
}

function describeCurrent(bytes: Uint8Array, file: string): DescribedCurrent {
  const parsed = parseCurrent(Buffer.from(bytes.slice(0, 64)).toString("latin1"));
  const base = { kind: "current", file, bytes: bytes.length } as const;
  if (parsed.kind === "ok") return { ...base, manifest: manifestName(parsed.number), damage: [] };
  const what = parsed.kind === "damaged" ? parsed.what : "the file is empty";
  return { ...base, damage: [{ offset: 0, what }] };
}
