/** Opens a scan by merging cursors over the memtables and SSTables that overlap its range. */

import type { Range, Scan, ScanOptions } from "../api.ts";
import { commonPrefixLength, compare } from "../base/bytes.ts";
import type { Cursor } from "../base/cursor.ts";
import { describeValue } from "../base/text.ts";
import type { Clock } from "../env/clock.ts";
import type { EventLoopBudget } from "../env/event-loop-budget.ts";
import type { ReadLatencyMonitor } from "../env/read-latency.ts";
import { argumentError } from "../errors.ts";
import type { EmptyRangeSet } from "../iterator/empty-ranges.ts";
import { LevelIterator } from "../iterator/level-iterator.ts";
import {
  ForwardMergingIterator,
  type MergingIterator,
  ReverseMergingIterator,
} from "../iterator/merging-iterator.ts";
import {
  type CursorSettings,
  RawCursor,
  type ScanBounds,
  type ScanSource,
} from "../iterator/raw-cursor.ts";
import { EngineScan, type ScanSettings, toScanBounds } from "../iterator/scan.ts";
import { TombstoneSkipper } from "../iterator/tombstone-skipper.ts";
import type { SnapshotMark } from "../iterator/visibility.ts";
import type { SortedRun, TableCache } from "../manifest/table-set.ts";
import { overlaps } from "../manifest/version.ts";
import { MemtableCursor } from "../memtable/cursor.ts";
import type { Memtable } from "../memtable/memtable.ts";
import type { EmptyRangeCache } from "./empty-range-cache.ts";
import { remainingBounds } from "./scan-cursor.ts";
import type { ScanRegistry } from "./scan-registry.ts";
import { type LsmTree, type ReadView, visibleEndOffset } from "./tree.ts";

interface OpenScanDeps {
  readonly readLatency: ReadLatencyMonitor;
  readonly tree: LsmTree;
  readonly tableCache: TableCache;
  readonly emptyRanges: EmptyRangeCache;
  readonly clock: Clock;
  readonly budget: EventLoopBudget;
  readonly scans: ScanRegistry;
}

export function openScan(
  deps: OpenScanDeps,
  options: ScanOptions,
  mark: SnapshotMark | undefined,
): Scan {
  const settings: ScanSettings = {
    bounds: remainingBounds(options),
    limit: parseLimit(options.limit),
    reverse: options.reverse === true,
    values: options.values !== false,
    expiries: options.expiries === true,
    budget: deps.budget,
    isLowPriority: options.lowPriority === true,
    blobs: deps.tableCache.blobs,
    lostKeys: deps.tree.tableSet.version.lostKeys,
    clock: deps.clock,
  };
  const source = new TreeScanSource(deps, settings, mark);
  const scan = new EngineScan(settings, new RawCursor(settings, source));
  source.registrySlot = deps.scans.add(scan);
  return scan;
}

/** The caller must not change the keys of `bounds` while the cursor is open. */
export function openCursor(
  deps: OpenScanDeps,
  bounds: ScanBounds,
  reverse: boolean,
  mark: SnapshotMark | undefined,
): RawCursor {
  const { lostKeys } = deps.tree.tableSet.version;
  const settings = { bounds, reverse, blobs: deps.tableCache.blobs, lostKeys, clock: deps.clock };
  const source = new TreeScanSource(deps, settings, mark);
  const cursor = new RawCursor(settings, source);
  source.registrySlot = deps.scans.add(cursor);
  return cursor;
}

/** Pins the memtables and tables that a scan reads, and owns its cursors. */
class TreeScanSource implements ScanSource {
  registrySlot = 0;
  readonly #deps: OpenScanDeps;
  readonly #settings: CursorSettings;
  readonly #view: ReadView;
  readonly #readPoint: SnapshotMark;
  readonly #emptyRanges: EmptyRangeSet;
  #skipper: TombstoneSkipper | undefined;
  #cursors: readonly Cursor[] | undefined;

  constructor(deps: OpenScanDeps, settings: CursorSettings, mark: SnapshotMark | undefined) {
    this.#deps = deps;
    this.#settings = settings;
    this.#view = deps.tree.acquireView();
    this.#readPoint = mark ?? { sequence: this.#view.sequence - 1, time: deps.clock.now() };
    this.#emptyRanges = deps.emptyRanges.rangesFor(mark);
  }

  createIterator(): MergingIterator | undefined {
    const deps = this.#deps;
    const readPoint = this.#readPoint;
    const { reverse, bounds } = this.#settings;
    if (!sortMemtablesOneStep(this.#view.memtables, readPoint.sequence)) return undefined;
    const skipper = new TombstoneSkipper({
      ranges: this.#emptyRanges,
      time: readPoint.time,
      reverse,
      endKey: reverse ? bounds.low : bounds.high,
      onEmptyRange: (range, cost) => deps.emptyRanges.add(range, readPoint, cost),
    });
    const cursors = createCursors(deps, this.#view, bounds, readPoint.sequence);
    this.#skipper = skipper;
    this.#cursors = cursors;
    return reverse
      ? new ReverseMergingIterator(cursors, readPoint, skipper)
      : new ForwardMergingIterator(cursors, readPoint, skipper);
  }

  get tombstonesPassed(): number {
    return this.#skipper?.passedCount ?? 0;
  }

  close(): void {
    this.#skipper?.endRun();
    for (const cursor of this.#cursors ?? []) cursor.close();
    this.#view.release();
    this.#deps.scans.remove(this.registrySlot);
  }
}

/** Estimates the table, blob and memtable bytes within the range. */
export function approximateBytes(deps: OpenScanDeps, range: Range): number {
  const { low, high } = toScanBounds(range);
  const { tree } = deps;
  let bytes = 0;
  for (const handle of tree.tableSet.handles) {
    const { info } = handle;
    if (!overlaps(info, { smallest: low, largest: high })) continue;
    const table = handle.table();
    const from = low === undefined ? 0 : table.approximateOffsetOf(low, 0, low.length);
    const endsInTable = high !== undefined && compare(high, info.largest) <= 0;
    const to = endsInTable ? table.approximateOffsetOf(high, 0, high.length) : info.bytes;
    // A table that lies within the range needs no block reads.
    const startsInTable = low !== undefined && compare(low, info.smallest) > 0;
    const span = { low: startsInTable ? low : undefined, high: endsInTable ? high : undefined };
    bytes += Math.max(0, to - from) + Math.round(table.approximateBlobBytes(span));
  }
  for (const { memtable } of [tree.activeSegment, ...tree.sealedSegments])
    bytes += memtable.bytesInRange(low, high);
  return bytes;
}

function parseLimit(limit: number | undefined): number {
  if (limit === undefined || limit === -1 || limit === Number.POSITIVE_INFINITY) {
    return Number.MAX_SAFE_INTEGER;
  }
  if (Number.isInteger(limit) && limit >= 0) return limit;
  throw argumentError(`limit must be a whole number or -1 for all, got ${describeValue(limit)}`);
}

/** Does one step of sorting the memtables. Returns true once every memtable is ready to scan. */
function sortMemtablesOneStep(memtables: readonly Memtable[], sequence: number): boolean {
  return memtables.every((memtable) =>
    memtable.sortNextBatch(visibleEndOffset(memtable, sequence)),
  );
}

/**
 * Creates a scan's cursors, newest data first. Each memtable and each sorted run gets one cursor.
 */
function createCursors(
  deps: OpenScanDeps,
  view: ReadView,
  bounds: ScanBounds,
  sequence: number,
): Cursor[] {
  const { low, high } = bounds;
  const memtables: Memtable[] = [];
  const runs: { readonly run: SortedRun; readonly first: number; readonly last: number }[] = [];
  // These keys are enough to determine the common prefix of all keys in the scan.
  const keys: Uint8Array[] = [];
  for (const memtable of view.memtables) {
    if (memtable.firstSequence > sequence) continue;
    const order = memtable.order(visibleEndOffset(memtable, sequence));
    if (order.size === 0) continue;
    memtables.push(memtable);
    keys.push(order.commonPrefix());
  }
  for (const run of view.tableSet.runs) {
    const { index, infos } = run;
    let first = low === undefined ? 0 : Math.max(0, index.floor(low, 0, low.length));
    let last = high === undefined ? infos.length - 1 : index.floor(high, 0, high.length);
    if (low !== undefined && compare(infos[first]!.largest, low) < 0) first++;
    // Omit trailing tables that are newer than the scan's snapshot.
    while (last >= first && infos[last]!.minSequence > sequence) last--;
    if (first > last) continue;
    runs.push({ run, first, last });
    keys.push(infos[first]!.smallest, infos[last]!.largest);
  }
  if (runs.length > 1) deps.tree.extraScanSeeks += runs.length - 1;
  const skip = commonPrefixLength(keys);
  const allowsSyncRead = () => deps.readLatency.allowsSyncReads();
  const options = { commonPrefixLength: skip, allowsSyncRead };
  const cursors: Cursor[] = [];
  for (const memtable of memtables)
    cursors.push(
      new MemtableCursor(memtable, { limit: visibleEndOffset(memtable, sequence), skip }),
    );
  for (const { run, first, last } of runs)
    cursors.push(new LevelIterator(run, first, last, options));
  return cursors;
}
