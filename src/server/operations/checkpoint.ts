/**
 * Creates checkpoints of a running node in BACKUPS/NAME/node-ID, with tables hard-linked. Each is
 * built under a temporary name and renamed when complete. It contains cluster secrets, so only its
 * owner has access. See restore.ts for restoring.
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

export interface CreatedCheckpoint {
  readonly path: string;
  readonly bytes: number;
}

/** A sibling of the data directory, because hard links need the same file system. */
export function defaultBackupsDirectory(data: string): string {
  const absolute = resolve(data);
  return join(dirname(absolute), `${basename(absolute)}-checkpoints`);
}

/** Returns a function that creates checkpoints one at a time. The caller validates `name`. */
export function createCheckpointer(
  engine: Pick<Engine, "checkpoint">,
  { backups, id }: { readonly backups: string; readonly id: NodeId },
): (name: string) => Promise<CreatedCheckpoint> {
  let last: Promise<unknown> = Promise.resolve();
  return (name) => {
    const created = last.then(() => makeCheckpoint(engine, join(resolve(backups), name), id));
    last = created.catch(() => undefined);
    return created;
  };
}

async function makeCheckpoint(
  engine: Pick<Engine, "checkpoint">,
  parent: string,
  id: NodeId,
): Promise<CreatedCheckpoint> {
  const path = join(parent, `node-${id}`);
  const partial = join(parent, `.node-${id}.partial`);
  try {
    makeCheckpointDirectory(parent);
    if (pathKind(path) !== "nothing") {
      throw new ClusterError(
        "CHECKPOINT_EXISTS",
        `${path} already exists; choose another checkpoint name`,
      );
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
    throw new ClusterError("IO", `cannot create checkpoint ${path}: ${describeError(error)}`, {
      cause: error,
      applied: "no",
    });
  }
}

function describeError(error: unknown): string {
  const text = messageOf(error);
  if (!text.includes("EXDEV")) return text;
  return `hard links require backups and data to be on the same file system (${text})`;
}
