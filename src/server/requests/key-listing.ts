/** Lists a range of keys for a listener: as a stream of pages, or as one page with a cursor. */

import { performance, setImmediate } from "../../../native-free-engine/base/real-timers.ts";
import type { CallBackend } from "../../calls/backend.ts";
import { checkedRowQuorum, keyOrderPages, type Listing, type Pages } from "../../calls/pages.ts";
import { ClusterError } from "../../errors.ts";
import type { Key } from "../../model/base/key.ts";
import { type KeyBounds, keyRangeOf } from "../../model/base/key-range.ts";
import { type Entry, payloadBytesOf } from "../../model/versions/versions.ts";
import type { MacKeys } from "../auth/context-keys.ts";
import { decryptCursor, encryptCursor } from "./list-cursor.ts";

export interface ListingQuery extends KeyBounds {
  readonly bucket: string;
  readonly reverse?: boolean | undefined;
  readonly keysOnly: boolean;
  /** Each page has only the number of its keys, and no entries. */
  readonly countOnly?: boolean;
  /** Makes a sole member read all pages at one instant. `listPage` always does. */
  readonly isAtOneInstant?: boolean;
  /** Default: no limit. */
  readonly limit?: number | undefined;
  readonly cursor?: string | undefined;
  readonly r?: number | undefined;
  /**
   * The quorum of a row read. Without it, the listing needs r owners, and is never degraded. Any other
   * listing ignores "sloppy", and refuses "strict".
   */
  readonly rowQuorum?: "sloppy" | "strict" | undefined;
}

export interface ListingPage {
  readonly entries: readonly Entry[];
  /** The cursor of the next page, or undefined at the end. */
  readonly next: string | undefined;
  /** Returns the cursor that continues the listing after one of the page's keys. */
  cursorAfter(key: Key): string;
  /** True if a sloppy row read had too few owners, so that the page may lack rows. */
  readonly isDegraded: boolean;
}

/** A page ends once its keys and values reach this size. */
const pageBytesTarget = 4 << 20;

/** Joins the node's pages until they reach the limit. `cursorKeys` encrypt the cursors. */
export async function listPage(
  backend: CallBackend,
  query: ListingQuery,
  cursorKeys: MacKeys,
): Promise<ListingPage> {
  const listing = listingOf(query);
  const after =
    query.cursor === undefined ? undefined : decryptCursor(query.cursor, listing, cursorKeys);
  // Return a short page after half the timeout, so that a slow listing still makes progress.
  const stopAt = performance.now() + backend.remainingMs() / 2;
  const entries: Entry[] = [];
  let last: Key | undefined;
  let [bytes, isDegraded] = [0, false];
  for await (const page of keyOrderPages(backend, { ...listing, after, oneInstant: "required" })) {
    for (const entry of page.entries) bytes += payloadBytesOf(entry);
    entries.push(...page.entries);
    isDegraded ||= page.degraded === true;
    last = page.next;
    if (bytes >= pageBytesTarget || performance.now() >= stopAt) break;
  }
  const cursorAfter = (key: Key): string => encryptCursor(key, listing, cursorKeys);
  return { entries, next: last && cursorAfter(last), cursorAfter, isDegraded };
}

/** Throws ABORTED once the caller has left. */
export async function* listPages(
  backend: CallBackend,
  query: Omit<ListingQuery, "cursor">,
  isAbandoned: () => boolean,
): Pages {
  const checkCaller = (): void => {
    if (isAbandoned()) throw new ClusterError("ABORTED", "the connection was closed");
  };
  checkCaller();
  for await (const page of keyOrderPages(backend, listingOf(query))) {
    yield page;
    if (page.next === undefined) return;
    // A sole member replies in a microtask, so the pages would block the event loop.
    await new Promise<void>((resolve) => setImmediate(resolve));
    checkCaller();
  }
}

function listingOf(query: ListingQuery): Listing {
  const { bucket, reverse = false, limit = Number.POSITIVE_INFINITY } = query;
  const { keysOnly, countOnly, r } = query;
  const range = keyRangeOf(query);
  const { isSloppy, strict } = checkedRowQuorum(bucket, range, query.rowQuorum);
  return {
    bucket,
    range,
    reverse,
    limit,
    after: undefined,
    keysOnly,
    countOnly,
    oneInstant: query.isAtOneInstant ? "required" : undefined,
    r,
    isSloppy,
    strict,
  };
}
