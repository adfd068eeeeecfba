/**
 * What --db names is an embedded database, or the directory of a cluster's node: the verbs that
 * read find out which, and those that write refuse the latter.
 */

import type { Engine, EngineStats } from "../../native-free-engine/index.ts";
import type { NodeDirectory } from "../../src/store/node-directory.ts";
import type { Invocation } from "./command.ts";
import { CommandError, usage } from "./exit.ts";

/** Writes to an embedded database; around the versions of a node's nobody may. */
export function writeDirectory<T>(
  invocation: Invocation,
  mode: "write" | "create",
  use: (engine: Engine) => Promise<T>,
  options: { readonly workers?: boolean } = {},
): Promise<T> {
  const useUnlessNode = async (engine: Engine): Promise<T> => {
    const { isNodeDirectory } = await import("../../src/store/store-format.ts");
    if (!(await isNodeDirectory(engine))) return use(engine);
    throw new CommandError("NODE_DIRECTORY", "the directory belongs to a node of a cluster", {
      hint: "start the node with kvctl serve, and write with -e HOST:PORT",
    });
  };
  return withDatabase(invocation, mode, useUnlessNode, options);
}

/** Opens --db read-only and calls the reader for its kind of directory. */
export function readDirectory<T>(
  invocation: Invocation,
  readEngine: (engine: Engine) => Promise<T>,
  readNode: (directory: NodeDirectory) => Promise<T>,
): Promise<T> {
  return withDatabase(invocation, "read", async (engine) => {
    const { isNodeDirectory } = await import("../../src/store/store-format.ts");
    if (!(await isNodeDirectory(engine))) return readEngine(engine);
    const { NodeDirectory } = await import("../../src/store/node-directory.ts");
    return readNode(await NodeDirectory.open(engine, Date.now()));
  });
}

/** `read`: beside a live writer, without the lock. `create`: made where there is none. */
type Mode = "read" | "write" | "create";

/** `workers: false` saves what a single write has no use for: loading the thread pool. */
export async function withDatabase<T>(
  invocation: Invocation,
  mode: Mode,
  use: (engine: Engine) => Promise<T>,
  { workers = true }: { readonly workers?: boolean } = {},
): Promise<T> {
  const location = databaseOf(invocation);
  // Loaded here and not above: help, usage errors and the cluster's commands start without it.
  const { openEngine } = await import("../../native-free-engine/index.ts");
  const engine = await openEngine(location, {
    readOnly: mode === "read",
    createIfMissing: mode === "create",
    workers,
  });
  let result: T;
  try {
    result = await use(engine);
  } catch (error) {
    // What failed first is the news; a close that fails after it says the same again.
    await engine.close().catch(() => {});
    throw error;
  }
  await engine.close();
  return result;
}

export function databaseOf({ db, endpoints }: Invocation): string {
  if (db !== undefined && db !== "") return db;
  if (endpoints !== undefined && endpoints !== "") {
    throw usage(
      "this command works on a database directory, not on a cluster",
      "name the directory with --db DIR",
    );
  }
  throw usage(
    "which database?",
    "name its directory with --db DIR (KVCTL_DB), or nodes with -e HOST:PORT (KVCTL_ENDPOINTS)",
  );
}

export function diskBytes({ levels, logBytes }: EngineStats): number {
  return levels.reduce((sum, { bytes }) => sum + bytes, logBytes);
}
