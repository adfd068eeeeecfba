/**
 * Serves a sole member's listings, counts and reads of several keys, each at one instant.
 *
 * A transaction of a sole member is one batch of the engine, so an engine snapshot has all of its writes or
 * none. A view (view.ts) is such a snapshot of one bucket. It pins no file and no memtable, but compactions
 * keep the overwritten values that it shows. This class bounds what the open views cost:
 *
 * - At most `viewsMax` are open. A further one releases the view that was read least recently.
 * - A view is released once the usable disk space has fallen to an eighth of the most that it has seen.
 * - A listing keeps its engine cursor between reads, which does pin files and memtables. At most
 *   `idleCursorsMax` do so, each for up to `checkIntervalMs`. A listing then opens another cursor.
 *
 * The next read of a released view fails. It never continues at a later instant.
 */

import {
  acceptedWritesOf,
  lacksSpaceForPut,
  measureUsableSpace,
} from "../../../native-free-engine/online-repair.ts";
import { ClusterError } from "../../errors.ts";
import { failed } from "../../model/base/failure.ts";
import type { KeyRange } from "../../model/base/key-range.ts";
import { lostViewFailure, type ReportedExpiries } from "../../protocol/local-reads.ts";
import { ListableView } from "./listing.ts";
import type { CursorHolder, View, ViewDeps, ViewOwner } from "./view.ts";

export interface LocalReadsDeps extends ViewDeps {
  /** Like `sleep`, but does not keep the process alive. */
  idleSleep(ms: number): Promise<void>;
}

export const viewsMax = 4_096;
const idleCursorsMax = 16;
const checkIntervalMs = 1_000;
const usableFractionMin = 1 / 8;

export class LocalReads {
  /** Called about once a second while a view is open. */
  onCheck: (() => void) | undefined;
  readonly #deps: LocalReadsDeps;
  readonly #views = new Set<View>();
  /** The listings that have a cursor and no read in progress, least recently read first. */
  readonly #idleListings = new Set<CursorHolder>();
  readonly #owner: ViewOwner;
  #isChecking = false;
  #isClosed = false;

  constructor(deps: LocalReadsDeps) {
    this.#deps = deps;
    this.#owner = {
      readCount: 0,
      onIdle: (listing) => {
        const idle = this.#idleListings.add(listing);
        if (idle.size > idleCursorsMax) idle.values().next().value!.closeCursor();
      },
      onBusy: (listing) => this.#idleListings.delete(listing),
      onClose: (view) => {
        this.#views.delete(view);
        for (const listing of this.#idleListings) if (listing.view === view) listing.closeCursor();
      },
    };
  }

  get viewCount(): number {
    return this.#views.size;
  }

  /** Returns undefined if the store is closed, or cannot list keys yet. A request then reports why. */
  pin(bucket: string, reported?: ReportedExpiries): ListableView | undefined {
    if (this.#isClosed || this.#deps.index.state !== "complete") return undefined;
    return this.open(bucket, true, reported);
  }

  /** Like `pin`, but throws. A view that only reads single keys needs no key index. */
  open(bucket: string, needsIndex: boolean, reported?: ReportedExpiries): ListableView {
    if (this.#isClosed) throw new ClusterError("CLOSED", "the store is closed");
    if (needsIndex) this.#deps.index.checkComplete();
    if (this.#views.size >= viewsMax)
      this.#views
        .values()
        .reduce((oldest, view) => (view.lastRead < oldest.lastRead ? view : oldest))
        .release(
          lostViewFailure(
            `over ${viewsMax} listings were unfinished; end each listing that you start`,
          ),
        );
    const view = new ListableView(this.#deps, this.#owner, bucket, reported);
    this.#views.add(view);
    if (!this.#isChecking) void this.#checkWhileOpen();
    return view;
  }

  /**
   * Returns the number of keys if the range is a whole bucket whose counts are exact (state/bucket-counts.ts).
   * The counts include pending writes, so the promise waits for those, and has undefined if one fails.
   */
  countFromMemory(bucket: string, range: KeyRange): Promise<number | undefined> | undefined {
    const { engine, clock, trees, gcStats, horizons, watermarks, unrefilledKeys } = this.#deps;
    if (range.gte.length > 0 || range.lt !== undefined) return undefined;
    if (!trees.areAllComplete || unrefilledKeys?.withoutSource.length) return undefined;
    const now = clock.now();
    // After the clock has stepped back, or on a full disk, a key can be expired before its time.
    const mayExpireEarly =
      now < Math.max(horizons.sealedUntil, watermarks.latestCutoff) || lacksSpaceForPut(engine);
    const { buckets } = gcStats;
    const total = mayExpireEarly
      ? buckets.exactCountOf(bucket, true)
      : buckets.exactCountAt(bucket, now);
    if (total === undefined || !this.#deps.isSound()) return undefined;
    return acceptedWritesOf(engine).then((areDurable) =>
      areDurable && this.#deps.isSound() ? total : undefined,
    );
  }

  /** Call before a quarantine, which may remove overwritten values that a view still shows. */
  releaseAll(): void {
    for (const view of this.#views)
      view.release(lostViewFailure("the node has repaired a damaged file"));
  }

  close(): void {
    this.#isClosed = true;
    for (const view of this.#views) view.release(failed("CLOSED", "the store is closed"));
  }

  async #checkWhileOpen(): Promise<void> {
    this.#isChecking = true;
    do {
      await this.#deps.idleSleep(checkIntervalMs);
      for (const listing of this.#idleListings) listing.closeCursor();
      this.onCheck?.();
      if (this.#views.size > 0) await this.#checkSpace();
    } while (this.#views.size > 0);
    this.#isChecking = false;
  }

  async #checkSpace(): Promise<void> {
    const measured = await measureUsableSpace(this.#deps.engine).catch(() => Number.NaN);
    if (!Number.isFinite(measured)) return;
    const usableBytes = Math.max(0, measured);
    for (const view of this.#views) {
      view.usableBytesMax = Math.max(view.usableBytesMax, usableBytes);
      if (usableBytes < usableFractionMin * view.usableBytesMax)
        view.release(
          lostViewFailure("the disk is filling up, and the listing kept overwritten values on it"),
        );
    }
  }
}
