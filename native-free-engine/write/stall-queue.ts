/** Shows a node the stalls and the rollbacks of its writes. Not part of the public API. */

export interface StallQueue {
  readonly writeCount: number;
  readonly bytes: number;
  /** How long the oldest write has waited. */
  readonly waitedMs: number;
}

/** Keys of the methods. Symbols keep them out of the engine's public names. */
export const stallQueue = Symbol("stallQueue");
export const lastRollback = Symbol("lastRollback");

export interface HasStallQueue {
  [lastRollback](): Error | undefined;
  [stallQueue](): StallQueue | undefined;
}

/** Returns undefined if no write is stalled. */
export function stallQueueOf(engine: object): StallQueue | undefined {
  return (engine as HasStallQueue)[stallQueue]();
}

/** Returns the error of the latest WAL record that a full disk has refused. Each rollback has its own. */
export function lastRollbackOf(engine: object): Error | undefined {
  return (engine as HasStallQueue)[lastRollback]();
}
