/** Lets a node check and free disk space. Not part of the public API. */

import type { DiskSpace } from "../env/disk-space.ts";

/** Keys of the methods. Symbols keep them out of the engine's public names. */
export const spaceCheck = Symbol("spaceCheck");
export const spaceShortage = Symbol("spaceShortage");
export const usableSpace = Symbol("usableSpace");
export const lastSpace = Symbol("lastSpace");
export const lowSpaceReclamation = Symbol("lowSpaceReclamation");
export const spaceReclamation = Symbol("spaceReclamation");

interface HasSpaceCheck {
  [spaceCheck](): void;
  [spaceShortage](): boolean;
  [usableSpace](): Promise<number>;
  [lastSpace](): DiskSpace | undefined;
  [lowSpaceReclamation](): void;
  [spaceReclamation](): Promise<void>;
}

/** Throws DISK_FULL if the engine would refuse a put that does not use the reserved space. */
export function checkSpaceForPut(engine: object): void {
  (engine as HasSpaceCheck)[spaceCheck]();
}

/** Whether `checkSpaceForPut` would throw. */
export function lacksSpaceForPut(engine: object): boolean {
  return (engine as HasSpaceCheck)[spaceShortage]();
}

/** Returns the free bytes beyond the reserve, or Infinity if they cannot be measured. */
export function measureUsableSpace(engine: object): Promise<number> {
  return (engine as HasSpaceCheck)[usableSpace]();
}

/** Returns the free space without waiting for the disk, or undefined if it cannot be measured. */
export function diskSpaceOf(engine: object): DiskSpace | undefined {
  return (engine as HasSpaceCheck)[lastSpace]();
}

/** If space is low, makes the next background check free all garbage, as it does on a full disk. */
export function reclaimIfLow(engine: object): void {
  (engine as HasSpaceCheck)[lowSpaceReclamation]();
}

/** Runs the compactions that `close()` omits for a node, while the engine still accepts writes. */
export function reclaimSpace(engine: object): Promise<void> {
  return (engine as HasSpaceCheck)[spaceReclamation]();
}
