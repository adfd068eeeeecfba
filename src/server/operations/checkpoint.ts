/**
 * Creates checkpoints of a running node in BACKUPS/NAME/node-ID. SSTables are hard-linked. A
 * checkpoint is built under a temporary name and renamed when complete. It contains cluster
 * secrets, so its directory has mode 0700. restore.ts restores checkpoints.
 */

import { basename, dirname, join, resolve } from "node:path";
import type { Engine } from "../../../native-free-engine/index.ts";
import type { NodeId } from "../../core/base/ids.ts";
import { ClusterError, messageOf } from "../../errors.ts";
import {
  makeCheckpointDirectory,
  pathKind,
  removeDirectory,
  renameDurably,
  totalFileBytes,
} from "./checkpoint-files.ts";

/**
 * Returns the data directory's path with `-checkpoints` appended. The two directories are adjacent
 * because hard links cannot cross file systems.
 */
export function defaultBackupsDirectory(data: string): string {
  const absolute = resolve(data);
  return join(dirname(absolute), `${basename(absolute)}-checkpoints`);
}

/** Returns a function that creates checkpoints one at a time. The caller validates `name`. */
export function createCheckpointer(engine: Engine, backups: string, id: NodeId) {
  let last: Promise<unknown> = Promise.resolve();
  return (name: string) => {
    const created = last.then(() => makeCheckpoint(engine, join(resolve(backups), name), id));
    last = created.catch(() => undefined);
    return created;
  };
}

async function makeCheckpoint(engine: Engine, parent: string, id: NodeId) {
  const path = join(parent, `node-${id}`);
  const partial = join(parent, `.node-${id}.partial`);
  try {
    makeCheckpointDirectory(parent);
    if (pathKind(path) !== "missing") {
      const message = `${path} already exists; choose another checkpoint name`;
      throw new ClusterError("CHECKPOINT_EXISTS", message);
    }
    // Remove a partial checkpoint left by a crash.
    removeDirectory(partial);
    makeCheckpointDirectory(partial);
    await engine.checkpoint(partial);
    renameDurably(partial, path);
    return { path, bytes: totalFileBytes(path) };
  } catch (error) {
    if (error instanceof ClusterError) throw error;
    removeDirectory(partial);
    const message = `cannot create checkpoint ${path}: ${describeError(error)}`;
    throw new ClusterError("IO", message, { cause: error, applied: "no" });
  }
}

function describeError(error: unknown): string {
  const text = messageOf(error);
  if (!text.includes("EXDEV")) return text;
  return `hard links require backups and data to be on the same file system (${text})`;
}
