/** The calls that a program in a sole member's own thread runs on its executor (executor/executor.ts). */

import type { Failed } from "../model/base/failure.ts";
import type { Key } from "../model/base/key.ts";
import type { KeyOperation, OperationResult } from "../model/updates/atomic.ts";
import type { Update } from "../model/updates/update.ts";
import type { Dot, Sibling } from "../model/versions/versions.ts";
import type { ReadView } from "./local-reads.ts";

/** The sync of one group of WAL writes. Commits succeed in the order of their writes. */
export interface Commit {
  /** Calls `callback` when the commit ends, or at once if it has ended. The callback must not throw. */
  onEnd(callback: (failure: Failed | undefined) => void): void;
}

interface Outcome {
  /**
   * Set if the call has written, or has read a write that is not durable. Reveal the outcome only after this
   * commit has succeeded. If it fails, a call that has written fails too, and any other call must run again.
   */
  readonly commit: Commit | undefined;
}

export interface LocalRead extends Outcome {
  /** Undefined if the key is absent. The bytes are valid only until the next call. */
  readonly value: Sibling | undefined;
}

export interface LocalUpdate extends Outcome {
  readonly kind: "updated";
  /** The key's value after the update. */
  readonly value: Sibling | undefined;
  /** The version of the write. Undefined if the update has changed nothing. */
  readonly version: Dot | undefined;
  /** The total after an increment. For `delete` and `expire`, 1 if the key had a value, else 0. */
  readonly count: number | undefined;
}

export interface LocalTransaction extends Outcome {
  readonly kind: "applied";
  readonly results: readonly OperationResult[];
  readonly hasWritten: boolean;
}

export interface ListedKey extends Key {
  /** A copy of the key entry that the listing has found, if that holds the key's record. */
  readonly entry?: Uint8Array | undefined;
}

export interface LocalDeletes {
  /** The keys that the call has left unchanged, because they need a request. */
  readonly skipped: ReadonlySet<ListedKey>;
  /** The other keys are deleted once all of these have succeeded. */
  readonly commits: ReadonlySet<Commit>;
}

/** The call is invalid, or its operation has failed, as on a false condition. It has changed nothing. */
export interface LocalRefusal extends Outcome {
  readonly kind: "refused";
  readonly failure: Failed;
}

/**
 * Each call runs at once on the newest state, which includes writes that are not durable yet. It returns
 * undefined, and changes no value, if it would have to wait or has met an error of the store. The caller
 * then sends a request.
 */
export interface LocalCalls {
  /** False for good once the node has had another member. */
  readonly isActive: boolean;
  /** The newest commit that has not ended. */
  readonly pendingCommit: Commit | undefined;
  /** True for a consistent bucket, while the executor is active. */
  serves(bucket: string): boolean;
  read(key: Key): LocalRead | undefined;
  update(key: Key, update: Update): LocalUpdate | LocalRefusal | undefined;
  /**
   * Deletes one or more distinct keys of one bucket, not atomically. `listedIn` is the view in which their
   * entries were found, and may be closed.
   */
  deleteKeys(keys: readonly ListedKey[], listedIn?: ReadView): LocalDeletes | undefined;
  /** Runs a transaction. All keys must be in one bucket. */
  runOperations(operations: readonly KeyOperation[]): LocalTransaction | LocalRefusal | undefined;
}
