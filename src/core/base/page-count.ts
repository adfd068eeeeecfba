/** What a coordinator and a replica exchange to count a page of keys (pages/page-count.ts). */
import type { Hash, Millis } from "./ids.ts";

/** Decides which records have a value. The coordinator sends it, so that all replicas use one clock. */
export interface CountRule {
  readonly now: Millis;
  readonly isLww: boolean;
  readonly isConsistent: boolean;
}

export interface PageCount {
  /** The number of keys that have a value. */
  readonly count: number;
  /** Covers the token and the versions of each entry, including those of deleted and expired keys. */
  readonly digest: Hash;
}
