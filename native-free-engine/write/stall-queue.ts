/** Shows a node the writes that wait for memtable space. Not part of the public API. */

export interface StallQueue {
  readonly writeCount: number;
  readonly bytes: number;
  /** How long the oldest write has waited. */
  readonly waitedMs: number;
}

/** Key of the method. A symbol keeps it out of the engine's public names. */
export const stallQueue = Symbol("stallQueue");

export interface HasStallQueue {
  [stallQueue](): StallQueue | undefined;
}

/** Returns undefined if no write is stalled. */
export function stallQueueOf(engine: object): StallQueue | undefined {
  return (engine as HasStallQueue)[stallQueue]();
}
