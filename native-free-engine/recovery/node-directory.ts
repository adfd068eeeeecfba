/** Warns an application that opens a node's directory. A refusal would break scripts that compact or copy one. */
import type { Engine } from "../api.ts";
import { privateDirectoryName, storeFormatKey, storeFormatMagic } from "../base/node-markers.ts";
import { warnOnce } from "../base/warnings.ts";
import type { Disk } from "../env/disk.ts";

export function warnIfNodeDirectory(disk: Disk, directory: string, engine: Engine): void {
  if (!isNodeDirectory(disk, directory, engine)) return;
  const message =
    "the engine opened the data directory of a cluster node: the node's keys read as absent, and " +
    'writes or clear() can destroy its data; use startNode(), or read it with "kvctl --db DIR export"';
  warnOnce("EVERWRITE_NODE_DIRECTORY", message, directory);
}

function isNodeDirectory(disk: Disk, directory: string, engine: Engine): boolean {
  try {
    const format = engine.getSync(storeFormatKey, { valueEncoding: "utf8" });
    if (format?.startsWith(`${storeFormatMagic} `)) return true;
    return disk.existsSync(`${directory}/${privateDirectoryName}`);
  } catch {
    // A damaged table must not fail the open. The reads that need it report the damage.
    return false;
  }
}
