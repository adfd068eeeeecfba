/**
 * Loads tables into free block cache space once writes and compactions have stopped. Otherwise the
 * first reads after a bulk load would fill the cache themselves. The work runs in small steps on
 * a background timer, so it does not keep the process alive.
 */
import type { Clock } from "../env/clock.ts";
import type { TableHandle } from "../manifest/table-set.ts";
import { totalTableBytes } from "../manifest/version.ts";
import type { BlockCache } from "../sstable/block-cache.ts";
import type { LsmTree } from "./tree.ts";

const bytesPerStep = 256 << 10;
const stepDelayMs = 1;
/** Preloading stops once this many bytes have been written, because it would slow the writes. */
const writtenBytesMax = 64 << 10;
/** Reads cache a smaller database within milliseconds, so preloading would only cost memory. */
const databaseBytesMin = 4 << 20;
/** In a database over this multiple of `prefetchBytesMax`, most reads would miss anyway. */
const databaseToCacheRatioMax = 2;

interface CachePreloaderDeps {
  readonly clock: Clock;
  readonly tree: LsmTree;
  readonly cache: BlockCache;
}

export class CachePreloader {
  readonly #deps: CachePreloaderDeps;
  #pendingTables: { readonly handle: TableHandle; nextBlock: number }[] = [];
  /** Defined while a step is scheduled or running. */
  #cancelTimer: (() => void) | undefined;
  /** The WAL position at which preloading started. */
  #startSequence = 0;
  #runningStep: Promise<void> | undefined;

  constructor(deps: CachePreloaderDeps) {
    this.#deps = deps;
  }

  /** Starts loading the open tables, which are those that this process has written or read. */
  start(): void {
    const { tree, cache } = this.#deps;
    const bytes = totalTableBytes(tree.tableSet.version.levels.flat());
    if (bytes < databaseBytesMin || bytes > databaseToCacheRatioMax * cache.prefetchBytesMax)
      return;
    this.#pendingTables = [...tree.tableSet.handles]
      .filter((handle) => handle.isOpen)
      .map((handle) => ({ handle, nextBlock: 0 }));
    this.#startSequence = tree.sequence;
    if (this.#cancelTimer === undefined) this.#scheduleStep();
  }

  /** Cancels the remaining steps and waits for a running one. Never rejects. */
  async stop(): Promise<void> {
    this.#pendingTables = [];
    this.#cancelTimer?.();
    await this.#runningStep;
  }

  #scheduleStep(previousBuffer?: Uint8Array): void {
    const { clock, cache, tree } = this.#deps;
    if (tree.sequence - this.#startSequence > writtenBytesMax) this.#pendingTables = [];
    this.#cancelTimer = undefined;
    if (this.#pendingTables.length === 0 || !cache.wantsPrefetch) return;
    const buffer = previousBuffer ?? new Uint8Array(bytesPerStep);
    this.#cancelTimer = clock.setBackgroundTimer?.(stepDelayMs, () => {
      this.#runningStep = this.#step(buffer).then(() => this.#scheduleStep(buffer));
      return this.#runningStep;
    });
  }

  async #step(buffer: Uint8Array): Promise<void> {
    // `start` or `stop` may replace the list during the read.
    const tables = this.#pendingTables;
    const [pending] = tables;
    if (pending === undefined) return;
    // A compaction may have removed the table. Skip an unreadable table too: the error is reported
    // to the first read that needs its data.
    const table = pending.handle.isOpen ? pending.handle.table() : undefined;
    const nextBlock = await table?.preload(pending.nextBlock, buffer).catch(() => undefined);
    if (nextBlock === undefined) tables.shift();
    else pending.nextBlock = nextBlock;
  }
}
