/** Decides whether a command opens a node's directory as `readOnly: true` does. */

import { findDatabaseDirectory, isWritable } from "../../src/files/volumes.ts";

/**
 * A command that only reads does so wherever kvctl starts no writing node. Any other command does so
 * in a directory that this user cannot write, and then fails with READ_ONLY.
 */
export async function opensReadOnly(
  data: string,
  { onlyReads, mayStartNode }: { onlyReads: boolean; mayStartNode: boolean },
): Promise<boolean> {
  const directory = findDatabaseDirectory(data);
  const { otherOwnerOf, readHolderRecord } = await import("../../src/files/directory-holder.ts");
  if (isWritable(data)) {
    if (!onlyReads || (mayStartNode && otherOwnerOf(directory) === undefined)) return false;
  } else if (!onlyReads && mayStartNode && readHolderRecord(directory) !== undefined) {
    // A running holder can write for this process.
    return false;
  }
  if (mayStartNode) return true;
  const { openLocalEngine } = await import("../../native-free-engine/open-local.ts");
  const { isNodeDirectory } = await import("../../src/store/encoding/store-format.ts");
  const engine = await openLocalEngine(directory, { readOnly: true });
  return isNodeDirectory(engine).finally(() => engine.close());
}
