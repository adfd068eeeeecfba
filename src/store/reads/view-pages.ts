/**
 * Reads the pages of `range` commands from views, for other processes and for the listeners. A view that
 * outlasts its first page gets an ID, which the caller sends with each further page. It stays open until
 * the caller closes it, or has neither read nor renewed it for `viewLeaseMs`.
 *
 * An ID starts with the ID of this store. A caller that has moved to another process, or has outlasted a
 * restart, gets a new view, and can tell by the new ID.
 */

import { copyForCaller } from "../../../native-free-engine/base/copy-out.ts";
import { budgetOf } from "../../../native-free-engine/online-repair.ts";
import type { StoreOutcome, StoreWorkOf } from "../../core/events.ts";
import { toError } from "../../errors.ts";
import type { Millis } from "../../model/base/ids.ts";
import { type Key, keyOf } from "../../model/base/key.ts";
import { pageKeysMax, scanPageBytesTarget } from "../../model/base/limits.ts";
import { type Entry, noVersions, type Sibling } from "../../model/versions/versions.ts";
import { lostViewFailure, type VisitEntry, viewLeaseMs } from "../../protocol/local-reads.ts";
import type { StoreContext } from "../store-context.ts";
import { Listing, workUnitsPerRead } from "./listing.ts";
import type { LocalReads } from "./local-reads.ts";
import type { View } from "./view.ts";

export interface ViewPagesDeps extends Pick<StoreContext, "engine" | "clock"> {
  readonly reads: LocalReads;
  /** Returns a globally unique ID. */
  newId(): string;
}

type Work = StoreWorkOf<"view-page">;
type Page = Extract<StoreOutcome, { kind: "view-page" }>;

interface Lease {
  readonly view: View;
  /** On the monotonic clock. */
  renewedAt: Millis;
}

/** A page ends after this many reads of its listing, each of which examines up to 1,024 keys. */
const readsPerPageMax = 32;
const emptyPage: Page = { kind: "view-page", entries: [], next: undefined };

export class ViewPages {
  readonly #deps: ViewPagesDeps;
  readonly #leases = new Map<string, Lease>();
  #storeId: string | undefined;

  constructor(deps: ViewPagesDeps) {
    this.#deps = deps;
    deps.reads.onCheck = () => this.#checkLeases();
  }

  async read(work: Work): Promise<StoreOutcome> {
    const { command, mayOpen } = work;
    const { id = "", step = "none" } = command.view ?? {};
    const lease = this.#leases.get(id);
    const isOwn = lease?.view.bucket === command.bucket;
    if (isOwn) lease.renewedAt = this.#deps.clock.elapsed();
    if (isOwn && step === "close") {
      this.#leases.delete(id);
      lease.view.close();
    }
    if (step === "close" || step === "renew") return emptyPage;
    if (isOwn) return { ...(await this.#readPage(lease.view, work)), view: id };
    if (this.#storeId !== undefined && id.startsWith(this.#storeId))
      throw toError(lostViewFailure("the node has released its view, to bound what views cost"));
    return mayOpen ? this.#readFirstPage(work) : { kind: "no-view" };
  }

  async #readFirstPage(work: Work): Promise<Page> {
    const { command } = work;
    const { reads, clock, newId } = this.#deps;
    const { bucket, range, countOnly, limit, keys } = command;
    const known = countOnly && !keys ? reads.countFromMemory(bucket, range) : undefined;
    const total = known && (await known);
    if (total !== undefined && total <= limit) return { ...emptyPage, count: total };
    const view = reads.open(bucket, keys === undefined, work.reported);
    let id: string | undefined;
    try {
      const page = await this.#readPage(view, work);
      const step = command.view?.step;
      const isFull = (page.count ?? page.entries.length) >= limit;
      // A lookup does not know whether the caller has further keys.
      const mayContinue = page.next !== undefined || keys !== undefined;
      if (!mayContinue || !step || (step === "open-if-short" && isFull)) return page;
      this.#storeId ??= newId();
      id = this.#storeId + newId();
      this.#leases.set(id, { view, renewedAt: clock.elapsed() });
      return { ...page, view: id };
    } finally {
      if (id === undefined) view.close();
    }
  }

  #readPage(view: View, work: Work): Promise<Page> {
    const keys = work.command.keys?.slice(0, work.keysMax);
    return keys ? this.#lookUp(view, keys) : this.#list(view, work);
  }

  async #list(view: View, { command, keysMax }: Work): Promise<Page> {
    const { bucket, range, reverse, countOnly = false } = command;
    const budget = budgetOf(this.#deps.engine);
    const limit = Math.min(command.limit, keysMax, countOnly ? keysMax : pageKeysMax);
    const entries: Entry[] = [];
    let bytesLeft = scanPageBytesTarget;
    const visit: VisitEntry = (keyBuffer, start, end, value) => {
      const key = keyOf(bucket, copyForCaller(keyBuffer.subarray(start, end)));
      entries.push(entryOf(key, value));
      bytesLeft -= end - start + (value?.value.length ?? 0);
    };
    using listing = new Listing(view, { range, reverse, keysOnly: command.keysOnly || countOnly });
    let position: Uint8Array | undefined;
    for (let reads = 0; reads < readsPerPageMax; reads++) {
      if (budget.shouldYield(workUnitsPerRead)) await budget.waitForBudget();
      const wait = listing.read(limit - listing.keyCount, countOnly ? undefined : visit, bytesLeft);
      if (wait !== undefined) await wait;
      listing.throwIfFailed();
      position = listing.isDone ? undefined : listing.position;
      if (position === undefined || listing.keyCount >= limit || bytesLeft <= 0) break;
    }
    const { keyCount, isMostlyTombstones } = listing;
    const next = position && !listing.closeAndCheckEnd() ? keyOf(bucket, position) : undefined;
    const count = countOnly ? keyCount : undefined;
    return { kind: "view-page", entries, count, next, isMostlyTombstones };
  }

  /** Returns an entry for each key, in order, until the page is full. */
  async #lookUp(view: View, keys: readonly Uint8Array[]): Promise<Page> {
    const budget = budgetOf(this.#deps.engine);
    const [entries, expired]: [Entry[], Key[]] = [[], []];
    let bytesLeft = scanPageBytesTarget;
    for (const bytes of keys) {
      if (bytesLeft <= 0) break;
      if (budget.shouldYield(1)) await budget.waitForBudget();
      const read = view.get(bytes);
      const value = read instanceof Promise ? await read : read;
      const key = keyOf(view.bucket, bytes);
      if (value === "expired") expired.push(key);
      entries.push(entryOf(key, value === "expired" ? undefined : value));
      bytesLeft -= typeof value === "object" ? value.value.length : 0;
    }
    return { kind: "view-page", entries, next: undefined, expired };
  }

  #checkLeases(): void {
    const now = this.#deps.clock.elapsed();
    for (const [id, { view, renewedAt }] of this.#leases) {
      if (now - renewedAt >= viewLeaseMs) view.close();
      if (view.isClosed) this.#leases.delete(id);
    }
  }
}

/** Copies the borrowed value. */
function entryOf(key: Key, value: Sibling | undefined): Entry {
  if (value === undefined) return { key, versions: noVersions };
  const siblings = [{ ...value, value: copyForCaller(value.value) }];
  return { key, versions: { ...noVersions, siblings } };
}
