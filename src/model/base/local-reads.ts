/** The reads of a sole member's consistent buckets, as their callers see them (store/reads/). */

import type { Sibling } from "../versions/versions.ts";
import type { KeyRange } from "./key-range.ts";

/**
 * Receives one key, as `keyBuffer[keyStart, keyEnd)`, and its value unless the listing has `keysOnly`.
 * The key's and the value's bytes are valid only during the call, and must not be changed. The function
 * must not throw or read the database.
 */
export type VisitEntry = (
  keyBuffer: Uint8Array,
  keyStart: number,
  keyEnd: number,
  value: Sibling | undefined,
) => void;

export interface ViewQuery {
  readonly range: KeyRange;
  readonly reverse: boolean;
  readonly keysOnly: boolean;
}

export interface ViewListing {
  /** True once no key is left. */
  readonly isDone: boolean;
  /**
   * Visits up to `countMax` further keys. One call does bounded work, and may visit none, so the caller must
   * let the event loop run between calls. Returns a promise only if it waits for the disk. If a call fails
   * after it has visited a key, it returns normally, and the next call reports the error.
   */
  read(countMax: number, visit: VisitEntry): Promise<void> | undefined;
}

/**
 * One bucket at one instant. It shows no write before that write is durable, and checks expiry times
 * against the wall clock of that instant. Its reads fail with SNAPSHOT_UNAVAILABLE if the node has had to
 * release it.
 */
export interface ReadView {
  /** Ends the view's previous listing. */
  list(query: ViewQuery): ViewListing;
  /** Counts up to `limit` keys, and lets the event loop run meanwhile. */
  count(range: KeyRange, limit: number): Promise<number>;
  /** A synchronous result's bytes are valid only until the next read. */
  get(key: Uint8Array): Sibling | undefined | Promise<Sibling | undefined>;
  /** Idempotent. */
  close(): void;
}
