/** The reads of a sole member's consistent buckets, as their callers see them (store/reads/). */

import type { CursorEntry } from "../../native-free-engine/base/cursor.ts";
import { type Failed, failed } from "../model/base/failure.ts";
import type { Key } from "../model/base/key.ts";
import type { KeyRange } from "../model/base/key-range.ts";
import type { Sibling, Versions } from "../model/versions/versions.ts";

/**
 * Receives one key, as `keyBuffer[keyStart, keyEnd)`, and its value unless the listing has `keysOnly`.
 * With `keysOnly`, a small record without an expiry time comes with its undecoded key entry instead.
 * All bytes are valid only during the call, and must not be changed. The function must not throw or read
 * the database.
 */
export type VisitEntry = (
  keyBuffer: Uint8Array,
  keyStart: number,
  keyEnd: number,
  value: Sibling | undefined,
  entry: Pick<CursorEntry, "bytes" | "valueAt" | "valueLength"> | undefined,
) => void;

export interface ViewQuery {
  readonly range: KeyRange;
  readonly reverse: boolean;
  readonly keysOnly: boolean;
}

export interface ViewListing {
  /** True once no key is left. */
  readonly isDone: boolean;
  /** The number of keys that the listing has found so far. */
  readonly keyCount: number;
  /**
   * Visits up to `countMax` further keys, or without `visit` only counts them. One call does bounded work, and may visit none, so the caller must
   * let the event loop run between calls. Returns a promise only if it waits for the disk. If a call fails
   * after it has visited a key, it returns normally, and the next call reports the error.
   */
  read(countMax: number, visit: VisitEntry | undefined): Promise<void> | undefined;
}

/**
 * A key's value, or undefined if it is absent. `expired` means that the value has expired, but that the store
 * does not have that expiry yet. The caller must run an ordinary read of the key, which stores it, before it
 * reports the key as absent.
 */
export type ViewValue = Sibling | undefined | "expired";

/**
 * One bucket at one instant. It shows no write before that write is durable, and checks expiry times
 * against the wall clock of that instant. Its reads fail with SNAPSHOT_UNAVAILABLE if the node has had to
 * release it.
 */
export interface ReadView {
  /** True only if the view's records are still the newest. It can be true for a closed view. */
  readonly isCurrent: boolean;
  /** Ends the view's previous listing. */
  list(query: ViewQuery): ViewListing;
  /** A synchronous result's bytes are valid only until the next read. */
  get(key: Uint8Array): ViewValue | Promise<ViewValue>;
  /** Idempotent. */
  close(): void;
}

/** The values that reads have reported as expired, although a full disk has refused to store that. */
export interface ReportedExpiries {
  /** Returns `stored` itself unless its value is one of them. */
  apply(key: Key, stored: Versions): Versions;
}

export const viewSteps = ["open", "open-if-short", "read", "renew", "close"] as const;

/**
 * The view that a `range` command uses.
 *
 * - `open` reads a new view, and keeps it open if another page follows.
 * - `open-if-short` keeps it only if the page has also ended below its limit.
 * - `read` reads the view `id`. A node that never had that view treats it as `open`.
 * - `renew` and `close` read nothing.
 */
export interface ViewRequest {
  /** Empty for a new view. */
  readonly id: string;
  readonly step: (typeof viewSteps)[number];
}

/** A node closes the view of a command after this long without a read or a renewal. */
export const viewLeaseMs = 300_000;

export function lostViewFailure(why: string): Failed {
  const problem = `the read cannot continue at the instant at which it began, because ${why}`;
  const remedy = "start it again, or continue a scan from its cursor";
  return failed("SNAPSHOT_UNAVAILABLE", `${problem}; ${remedy}`);
}
