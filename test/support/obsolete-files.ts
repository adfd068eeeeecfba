/** Finds leaked files in a database's directory. */
import { manifestName, parseFileName } from "../../native-free-engine/base/file-names.ts";
import { readCurrent, readManifest } from "../../native-free-engine/manifest/manifest.ts";
import { liveFiles } from "../../native-free-engine/manifest/version.ts";
import type { MemoryDisk } from "./memory-disk/disk.ts";

/** Throws if the directory has a file that the manifest does not need. No job may be running. */
export function checkNoObsoleteFiles(original: MemoryDisk, directory: string): void {
  // The copy has no injected faults.
  const disk = original.clone();
  const current = readCurrent(disk, directory);
  if (current.kind !== "ok") throw new Error(`CURRENT is ${current.kind}`);
  const found = readManifest(disk, directory, current.number);
  if (found.kind !== "ok") throw new Error(`the manifest is ${found.kind}`);
  const { version, logNumber } = found.state;
  const needed = [
    "CURRENT",
    manifestName(current.number),
    ...liveFiles(version).map(({ name }) => name),
  ];
  const obsolete = disk.listSync(directory).filter((name) => {
    const { kind, number } = parseFileName(name);
    return kind === "log" ? number < logNumber : !needed.includes(name);
  });
  if (obsolete.length > 0) throw new Error(`obsolete files remain: ${obsolete.join(", ")}`);
}
