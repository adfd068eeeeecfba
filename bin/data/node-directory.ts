/** Reads user entries from a node's data directory. */

import type { NodeDirectory, UserEntry } from "../../src/store/offline/node-directory.ts";
import { boundFlags, parseKeyOption, parseLimit } from "../cli/arguments.ts";
import { parseEncoding } from "../cli/bytes.ts";
import type { Invocation } from "../cli/command.ts";
import { usageError } from "../cli/exit.ts";
import { jsonLine } from "./export-formatter.ts";

/**
 * Yields the entries selected by --prefix and --limit. An older directory is in token order, so
 * filtering by prefix requires a full scan.
 */
export async function* scanNodeEntries(
  { options, reservedBucket }: Invocation,
  directory: NodeDirectory,
  merged: readonly NodeDirectory[] = [],
): AsyncGenerator<UserEntry, void, undefined> {
  const misplaced = [...boundFlags, "reverse"].find((name) => options[name] !== undefined);
  if (misplaced !== undefined) {
    throw usageError(
      `--${misplaced} requires key order, but a node's directory may be in token order`,
      "filter with --prefix instead",
    );
  }
  const prefix = parseKeyOption(options, "prefix") ?? new Uint8Array(0);
  let remaining = parseLimit(options["limit"]) ?? Number.POSITIVE_INFINITY;
  if (remaining === 0) return;
  const entries = reservedBucket
    ? directory.reservedEntries(reservedBucket, merged)
    : directory.entries();
  for await (const entry of entries) {
    if (Buffer.compare(entry.key.subarray(0, prefix.length), prefix) !== 0) continue;
    yield entry;
    remaining -= 1;
    if (remaining === 0) return;
  }
}

export function nodeEntryLine(entry: UserEntry, options: Invocation["options"]): string {
  return jsonLine(toExportEntry(entry), parseEncoding(options));
}

export function toExportEntry({ bucket, key, values, expiries, versions }: UserEntry) {
  const siblings = values.map((value, i) => ({ value, expiresAt: expiries[i] }));
  return { bucket, key, siblings, versions };
}
