/** Lets a command with `--db` run as a client of the node in that directory, running or stopped. */

import { resolve } from "node:path";
import { findDatabaseDirectory, mayBeNodeDirectory } from "../../src/volumes.ts";
import { type CommandSpec, hasClusterOptions, type Invocation } from "../cli/command.ts";

export async function withLocalNode(
  { usesLocalNode }: CommandSpec,
  invocation: Invocation,
): Promise<Invocation> {
  const { db, endpoints, options } = invocation;
  if (!db || endpoints || usesLocalNode === undefined) return invocation;
  if (usesLocalNode === "with-cluster-options" && !hasClusterOptions(invocation)) return invocation;
  // The command reports why it cannot open the directory.
  if (!(await holdsNode(db).catch(() => false))) return invocation;
  // A node syncs every write.
  const { sync: _, ...others } = options;
  return {
    ...invocation,
    db: undefined,
    endpoints: resolve(db),
    isLocalNode: true,
    options: others,
  };
}

async function holdsNode(data: string): Promise<boolean> {
  if (!mayBeNodeDirectory(data)) return false;
  const directory = findDatabaseDirectory(data);
  const { readHolderRecord } = await import("../../src/directory-holder.ts");
  if (readHolderRecord(directory) !== undefined) return true;
  const { openLocalEngine } = await import("../../native-free-engine/open-local.ts");
  const { isNodeDirectory } = await import("../../src/store/store-format.ts");
  const engine = await openLocalEngine(directory, { readOnly: true });
  return isNodeDirectory(engine).finally(() => engine.close());
}
