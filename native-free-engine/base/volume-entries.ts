/** Lists directories without the entries that operating systems create at the root of a volume. */
import { readdirSync } from "node:fs";

const systemNames = new Set([
  // Linux file systems and NFS servers
  "lost+found",
  ".snapshot",
  ".zfs",
  // macOS
  ".DS_Store",
  ".fseventsd",
  ".Spotlight-V100",
  ".TemporaryItems",
  ".Trashes",
  // Windows
  "$RECYCLE.BIN",
  "System Volume Information",
]);

/** Returns an empty list for a newly formatted volume. */
export function listUserEntries(directory: string): string[] {
  return readdirSync(directory).filter((name) => !systemNames.has(name));
}
