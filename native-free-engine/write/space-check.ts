/** Lets a node refuse a write before it changes its own state. Not part of the public API. */

/** Key of the method. A symbol keeps it out of the engine's public names. */
export const spaceCheck = Symbol("spaceCheck");

interface HasSpaceCheck {
  [spaceCheck](): void;
}

/** Throws DISK_FULL if the engine would refuse a put that does not use the reserved space. */
export function checkSpaceForPut(engine: object): void {
  (engine as HasSpaceCheck)[spaceCheck]();
}
