/** Returns the path of a built checkout of the released commit. See released.mjs. */
export function buildReleased(): string;
