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
  bytesIn,
  lookAt,
  makeClosedDirectory,
  moveInPlace,
  removeDirectory,
} from "./checkpoint-files.ts";

export interface CheckpointMade {
  readonly path: string;
  readonly bytes: number;
}

/** A sibling of the data directory, because hard links need the same file system. */
export function backupsOf(data: string): string {
  const whole = resolve(data);
  return join(dirname(whole), `${basename(whole)}-checkpoints`);
}

/** Returns a function that creates checkpoints one at a time. The caller validates `name`. */
export function checkpointsOf(
  engine: Pick<Engine, "checkpoint">,
  { backups, id }: { readonly backups: string; readonly id: NodeId },
): (name: string) => Promise<CheckpointMade> {
  let last: Promise<unknown> = Promise.resolve();
  return (name) => {
    const made = last.then(() => makeCheckpoint(engine, join(resolve(backups), name), id));
    last = made.catch(() => undefined);
    return made;
  };
}

async function makeCheckpoint(
  engine: Pick<Engine, "checkpoint">,
  parent: string,
  id: NodeId,
): Promise<CheckpointMade> {
  const path = join(parent, `node-${id}`);
  const partial = join(parent, `.node-${id}.partial`);
  try {
    makeClosedDirectory(parent);
    if (lookAt(path) !== "nothing") {
      throw new ClusterError(
        "CHECKPOINT_EXISTS",
        `${path} already exists; choose another checkpoint name`,
      );
    }
    // Remove a partial checkpoint left by a crash.
    removeDirectory(partial);
    makeClosedDirectory(partial);
    await engine.checkpoint(partial);
    moveInPlace(partial, path);
    return { path, bytes: bytesIn(path) };
  } catch (error) {
    if (error instanceof ClusterError) throw error;
    removeDirectory(partial);
    throw new ClusterError("IO", `cannot create checkpoint ${path}: ${whyOf(error)}`, {
      cause: error,
      applied: "no",
    });
  }
}

function whyOf(error: unknown): string {
  const text = messageOf(error);
  if (!text.includes("EXDEV")) return text;
  return `hard links require backups and data to be on the same file system (${text})`;
}
