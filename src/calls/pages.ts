/** Reads a range of one bucket in pages, in key order. Each interface has its own cursor format. */

import { performance } from "../../native-free-engine/base/real-timers.ts";
import { isClusterError, throwIfFailed } from "../errors.ts";
import type { Key } from "../model/base/key.ts";
import { type KeyRange, rangeAfter } from "../model/base/key-range.ts";
import { countedPageKeysMax, pageKeysMax } from "../model/base/limits.ts";
import { checkRowRange, rowPrefixOf } from "../model/base/rows.ts";
import type { SnapshotPlan } from "../model/base/snapshot.ts";
import { retryMs } from "../model/base/timeouts.ts";
import type { Command, CommandOf, ResultOf } from "../protocol/commands.ts";
import { type CallBackend, unexpectedReplyError } from "./backend.ts";
import { retry } from "./retry.ts";
import { type OneInstant, ViewLease } from "./view-lease.ts";

export interface Listing {
  readonly bucket: string;
  readonly range: KeyRange;
  readonly reverse: boolean;
  /** The maximum number of keys in all pages together. May be Infinity. */
  readonly limit: number;
  /** The key after which the listing resumes. */
  readonly after?: Key | undefined;
  /** Asks the node to omit values. */
  readonly keysOnly?: boolean | undefined;
  /** Asks the node for each entry's signed context. */
  readonly wantsContexts?: boolean | undefined;
  /** Asks the node for the number of keys in each page, instead of the entries. */
  readonly countOnly?: boolean | undefined;
  /** Makes a sole member read all pages at one instant. Default: each page has the current data. */
  readonly oneInstant?: OneInstant | undefined;
  readonly snapshot?: SnapshotPlan | undefined;
  /** The read quorum of an ordinary bucket. Default: that of the bucket. */
  readonly r?: number | undefined;
  /** Lets a row read use fallback nodes. Its pages may then be degraded. */
  readonly isSloppy?: boolean | undefined;
  /** Makes a row read count only owners, and wait for pending owners. */
  readonly strict?: boolean | undefined;
  /** Called for the first degraded page. */
  readonly onDegraded?: (() => void) | undefined;
}

export interface PagingOptions {
  /** Requests the next page while the caller reads the current one. */
  readonly prefetches?: boolean;
  /** How many times a page that timed out is requested again. Default 0. */
  readonly retries?: number | undefined;
  /** How long a page waits while nodes build their key indexes. Default: within its timeout. */
  readonly indexWaitMs?: number | undefined;
}

export type Page = ResultOf<"page">;
export type Pages = AsyncGenerator<Page>;

/** A node takes up to a quarter of a page's timeout to report INDEX_BUILDING (core/pages/range.ts). */
const indexWaitFraction = 3 / 4;

export function keyCountOf({ count, entries }: Page): number {
  return count ?? entries.length;
}

/** Throws if the range cannot have that quorum. Only a range within one partition key can be sloppy. */
export function checkedRowQuorum(
  bucket: string,
  range: KeyRange,
  quorum: "sloppy" | "strict" | undefined,
): { readonly isSloppy: boolean; readonly strict: boolean } {
  const strict = quorum === "strict";
  throwIfFailed(checkRowRange(bucket, range, strict));
  return { isSloppy: quorum === "sloppy" && rowPrefixOf(bucket, range) !== undefined, strict };
}

/** A page may be empty although more keys follow. */
export async function* keyOrderPages(
  backend: CallBackend,
  listing: Listing,
  options: PagingOptions = {},
): Pages {
  let { limit: remaining, onDegraded } = listing;
  using lease = listing.oneInstant && new ViewLease(backend, listing.oneInstant);
  const fetchPage = async (after: Key | undefined): Promise<Page> => {
    const limit = Math.min(remaining, listing.countOnly ? countedPageKeysMax : pageKeysMax);
    const view = lease?.requestFor(limit === remaining);
    const deadlineMs = backend.remainingMs();
    const command = keyOrderCommand(listing, after, { limit, deadlineMs, view });
    const page = await readPage(backend, command, options);
    lease?.onPage(command, page);
    return page;
  };
  let pending = remaining > 0 ? fetchPage(listing.after) : undefined;
  while (pending !== undefined) {
    const page: Page = await pending;
    if (page.degraded) {
      onDegraded?.();
      onDegraded = undefined;
    }
    remaining -= keyCountOf(page);
    const next = remaining > 0 ? page.next : undefined;
    pending = next && options.prefetches ? prefetch(fetchPage(next)) : undefined;
    yield page;
    pending ??= next && fetchPage(next);
  }
}

/** Prevents an unhandled rejection if the listing ends before the page is awaited. */
export function prefetch(page: Promise<Page>): Promise<Page> {
  page.catch(() => undefined);
  return page;
}

/** Sends a command whose result is a page. A node whose data has no key index builds one after its start. */
export async function readPage(
  backend: CallBackend,
  command: Command,
  { retries = 0, indexWaitMs = indexWaitFraction * command.deadlineMs }: PagingOptions = {},
): Promise<Page> {
  const waitsUntil = performance.now() + indexWaitMs;
  let attempt = command;
  let timeoutCount = 0;
  const { result } = await retry(
    () => backend.send(attempt),
    (error) => {
      attempt = { ...command, deadlineMs: backend.remainingMs() };
      if (isClusterError(error, "READ_TIMEOUT")) return ++timeoutCount <= retries ? 0 : undefined;
      const waits = isClusterError(error, "INDEX_BUILDING") && performance.now() < waitsUntil;
      return waits ? retryMs : undefined;
    },
  );
  if (result.kind !== "page") throw unexpectedReplyError(result);
  return result;
}

export function keyOrderCommand(
  listing: Omit<Listing, "limit">,
  after: Key | undefined,
  { limit, deadlineMs, view }: Pick<CommandOf<"range">, "limit" | "deadlineMs" | "view">,
): CommandOf<"range"> {
  const { bucket, reverse, keysOnly = false, wantsContexts, countOnly, snapshot, r } = listing;
  const range =
    after === undefined ? listing.range : rangeAfter(listing.range, after.bytes, reverse);
  return {
    kind: "range",
    bucket,
    range,
    reverse,
    keysOnly,
    wantsContexts,
    countOnly,
    snapshot,
    view,
    isSloppy: listing.isSloppy,
    strict: listing.strict,
    r,
    limit,
    deadlineMs,
  };
}
