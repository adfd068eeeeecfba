/**
 * Room for merges on a disk that is almost full. What a merge reads can go only once all that it
 * writes is there, and how much that will be nobody knows: as much as it reads, or nothing where
 * all was deleted. Where all of it fits in any case, it runs as ever. Else it is tried in small
 * parts, each begun only while there is room for as much as it reads; when there is none any more,
 * it is given up, and what deletions need is still free.
 */

import { EngineError } from "../errors.ts";
import type { Version } from "../manifest/version.ts";
import { type DiskSpace, mebibytes } from "../write/disk-space.ts";

/** Each part opens all tables that the merge reads. */
const partsMost = 256;

interface Merge {
  /** What it reads. */
  readonly bytes: number;
  readonly version: Version;
  /** Whether somebody waits for it: he is told where it cannot be done. */
  readonly isAsked: boolean;
}

export interface Admission {
  readonly partBytesMax: number;
  /** Called before each of so many parts; throws DISK_FULL where it may not fit. */
  readonly check: (parts: number) => Promise<void>;
}

export class MergeRoom {
  readonly #space: DiskSpace;
  /** Where a merge was tried that might not fit: in the same version the next would fail, too. */
  #triedIn: Version | undefined;

  constructor(space: DiskSpace) {
    this.#space = space;
  }

  /** Throws DISK_FULL where the merge is not to be begun now. */
  async enter(merge: Merge): Promise<Admission> {
    const { bytes, version, isAsked } = merge;
    const room = await this.#space.roomToMerge(merge);
    const check = async (parts: number): Promise<void> => {
      const left = await this.#space.roomToMerge(merge);
      if (left < bytes / parts) throw noRoom(bytes, left);
    };
    if (bytes <= room) return { partBytesMax: Number.POSITIVE_INFINITY, check };
    // Two may run at a time.
    const partBytesMax = room / 2;
    const wasTried = !isAsked && version === this.#triedIn;
    if (wasTried || bytes > partsMost * partBytesMax) throw noRoom(bytes, room);
    this.#triedIn = version;
    return { partBytesMax, check };
  }
}

function noRoom(bytes: number, room: number): EngineError {
  const left = mebibytes(Math.max(0, room));
  const what = `tables of ${mebibytes(bytes)} cannot be merged: the disk has ${left} for that`;
  return new EngineError("DISK_FULL", `${what} beside the reserve`);
}
