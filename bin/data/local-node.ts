/**
 * Lets a command with `--db` run as a client of the node in that directory, running or stopped. It never
 * starts one in a checkpoint or in an older release's directory, because a start upgrades the files.
 */

import { resolve } from "node:path";
import { findDatabaseDirectory, mayBeNodeDirectory } from "../../src/volumes.ts";
import { type CommandSpec, hasClusterOptions, type Invocation } from "../cli/command.ts";

const checkpointPath = /checkpoints[/\\][^/\\]+[/\\]node-\d+$/;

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
  if (checkpointPath.test(resolve(data))) return false;
  const { openLocalEngine } = await import("../../native-free-engine/open-local.ts");
  const { hasNewestStoreFormat } = await import("../../src/store/store-format.ts");
  const engine = await openLocalEngine(directory, { readOnly: true });
  return hasNewestStoreFormat(engine).finally(() => engine.close());
}
