/**
 * Keeps the engine's public functions away from the directory of `open` or of a cluster node. A node
 * stores its keys in its own format, so they would read as absent, and a write could destroy them.
 */
import type { Engine } from "./api.ts";
import { currentFileName, pathIn } from "./base/file-names.ts";
import { privateDirectoryName, storeFormatKey, storeFormatMagic } from "./base/node-markers.ts";
import { nodeDisk } from "./env/node-disk.ts";
import { EngineError, hasCode } from "./errors.ts";
import { openLocalEngine } from "./open-local.ts";
import { hasMetadataCopy } from "./repair/metadata-copy.ts";

/** What to do instead of each function. */
const remedies = {
  open: 'use open() or startNode(), or "kvctl --db DIR" to export, compact or checkpoint it',
  salvage: 'run "kvctl --db DIR salvage", which also tells the node that keys are missing',
  destroy: "to delete its data, stop the node and remove the directory",
};

/**
 * Throws DIRECTORY_INVALID for a node's directory, and changes no file. An open skips the check if the
 * directory has no metadata copy, so that an ordinary database is recovered only once. A node of release
 * 0.1.0 has no such file either, and `rejectNodeDatabase` refuses it.
 */
export async function rejectNodeDirectory(
  action: keyof typeof remedies,
  directory: string,
): Promise<void> {
  if (typeof directory !== "string" || directory === "") return;
  const disk = nodeDisk();
  const has = (name: string): boolean => disk.existsSync(pathIn(directory, name));
  if (has(privateDirectoryName) && !has(currentFileName)) throw refusal(action, directory);
  const hasCopy = hasMetadataCopy(disk, directory);
  if (action === "open" && !hasCopy) return;
  let isNode: boolean;
  try {
    const engine = await openLocalEngine(directory, { readOnly: true });
    isNode = await hasStoreFormat(engine).finally(() => engine.close());
  } catch (error) {
    // The database is damaged, so its metadata copy decides.
    isNode = !hasCode(error, "DATABASE_MISSING") && hasCopy;
  }
  if (isNode) throw refusal(action, directory);
}

/** Closes `engine` and throws DIRECTORY_INVALID if it has opened a node's database. */
export async function rejectNodeDatabase(directory: string, engine: Engine): Promise<void> {
  // A damaged table must not fail the open. The reads that need it report the damage.
  if (!(await hasStoreFormat(engine).catch(() => false))) return;
  await engine.close({ reclaimSpace: false });
  throw refusal("open", directory);
}

async function hasStoreFormat(engine: Engine): Promise<boolean> {
  const format = await engine.get(storeFormatKey, { valueEncoding: "buffer" });
  return format?.toString("latin1").startsWith(`${storeFormatMagic} `) === true;
}

function refusal(action: keyof typeof remedies, directory: string): EngineError {
  const problem = `${directory} belongs to open() or a cluster node, so the engine cannot ${action} it`;
  return new EngineError("DIRECTORY_INVALID", `${problem}; ${remedies[action]}`);
}
