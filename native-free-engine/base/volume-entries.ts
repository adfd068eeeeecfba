/** Lists directories without the entries that operating systems, file browsers and git leave. */
import { readdirSync } from "node:fs";

const systemNames = new Set([
  // Linux file systems and NFS servers
  "lost+found",
  ".snapshot",
  ".zfs",
  // Placeholders for an empty directory in git
  ".gitignore",
  ".gitkeep",
  ".keep",
  // macOS
  ".DocumentRevisions-V100",
  ".DS_Store",
  ".fseventsd",
  ".Spotlight-V100",
  ".TemporaryItems",
  ".Trashes",
  ".VolumeIcon.icns",
  // Windows
  "$RECYCLE.BIN",
  "desktop.ini",
  "System Volume Information",
  "Thumbs.db",
]);
/** macOS stores the extended attributes of NAME in ._NAME on exFAT, on shares and in archives. */
const appleDoublePrefix = "._";

/** Returns an empty list for a newly formatted volume. */
export function listUserEntries(directory: string): string[] {
  return readdirSync(directory).filter(
    (name) => !systemNames.has(name) && !name.startsWith(appleDoublePrefix),
  );
}
