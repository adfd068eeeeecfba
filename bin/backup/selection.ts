/** Selects the buckets of a backup that `backup restore --bucket` restores. */

import { quote } from "../cli/bytes.ts";
import { CommandError, exitCodes } from "../cli/exit.ts";
import type { EntryLine } from "../data/entry-lines.ts";
import type { BackupReader } from "./file-reader.ts";
import type { Manifest } from "./format.ts";

/** Limit on the names in an error message. A backup can have any number of buckets. */
const listedNamesMax = 100;

/**
 * Verifies the backup, and returns its manifest with only the keys and settings of the `selected`
 * buckets. Throws BUCKET_UNKNOWN if the backup has neither keys nor settings for one of them.
 */
export async function verifySelection(
  reader: BackupReader,
  selected: ReadonlySet<string>,
  onEntry?: (entry: EntryLine) => void,
): Promise<Manifest> {
  const found = new Set<string>();
  let keys = 0;
  let hasUnlisted = false;
  const addName = (name: string): void => {
    if (selected.has(name) || found.size < listedNamesMax) found.add(name);
    else if (!found.has(name)) hasUnlisted = true;
  };
  // The manifest lists only the created buckets, so the entries supply the other names.
  const manifest = await reader.verify((entry) => {
    const { bucket = "" } = entry;
    onEntry?.(entry);
    addName(bucket);
    if (selected.has(bucket)) keys += 1;
  });
  for (const { name } of manifest.buckets) addName(name);
  const missing = [...selected.difference(found)];
  if (missing.length > 0) {
    const list = `${formatNames([...found].sort())}${hasUnlisted ? " and others" : ""}`;
    const contents = found.size === 0 ? "it is empty" : `it has ${list}`;
    const message = `the backup has no bucket ${formatNames(missing)}; ${contents}`;
    const hint = "pass one of its buckets to --bucket; nothing was changed";
    throw new CommandError("BUCKET_UNKNOWN", message, { exit: exitCodes.missing, hint });
  }
  return { ...manifest, keys, buckets: manifest.buckets.filter(({ name }) => selected.has(name)) };
}

export function formatNames(names: readonly string[]): string {
  return names.map((name) => (name === "" ? '"" (the default bucket)' : quote(name))).join(", ");
}
