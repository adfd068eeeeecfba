/**
 * Saves at a clean stop what the startup scan would otherwise rebuild: the Merkle trees, the GC
 * statistics, the locks, and the bucket and hint counts. It also saves the change log, so that watches continue.
 * The engine returns the summary only if the data has not changed since
 * (recovery/summary-file.ts). docs/internals/node-format.md gives the layout.
 */

import { readU32, writeU32 } from "../../../native-free-engine/base/bytes.ts";
import { summaryFileOf } from "../../../native-free-engine/online-repair.ts";
import { treeWordCount } from "../../core/anti-entropy/merkle.ts";
import type { Partition } from "../../model/base/ids.ts";
import type { WatermarkUpdate } from "../../model/versions/gc-watermark.ts";
import type { SavedGcStatistics } from "../state/gc-statistics.ts";
import type { SavedHintCounts } from "../state/hint-counts.ts";
import type { SavedLock } from "../state/stored-locks.ts";
import type { StoreContext } from "../store-context.ts";
import type { SavedChangeLog } from "../watch/change-feed.ts";

interface Header {
  readonly version: number;
  readonly partitions: number;
  readonly changes: SavedChangeLog | undefined;
  /** Undefined if the next start must scan the data. */
  readonly scanned: ScanResults | undefined;
}

interface ScanResults {
  readonly gcStats: SavedGcStatistics;
  readonly hints: SavedHintCounts;
  readonly locks: readonly SavedLock[];
  /** By partition, the watermark that the trees and statistics reflect. */
  readonly swept: readonly WatermarkUpdate[];
  /** The partitions whose trees follow the header. The other trees are empty. */
  readonly trees: readonly Partition[];
}

/** Raise this if a required field or the key digest changes. The next start then scans the data. */
const summaryVersion = 6;
/** The oldest summary whose change log this release reads. Watches resume across such an upgrade. */
const changeLogVersionMin = 2;
const lengthBytes = 4;

/** Has the engine save the summary when it closes. No write may be pending or follow. */
export function saveSummary(context: StoreContext, withTrees: boolean): void {
  const { engine, partitions, trees, gcStats, hints, swept } = context;
  const all = Array.from({ length: partitions }, (_, partition) => partition);
  const saved = all.filter((partition) => withTrees && gcStats.get(partition).keyCount > 0);
  const changes = context.changes.save();
  if (!withTrees && changes === undefined) return;
  const scanned = withTrees
    ? {
        gcStats: gcStats.save(),
        hints: hints.save(),
        locks: context.locks.save(),
        swept: swept.save(),
        trees: saved,
      }
    : undefined;
  const header: Header = { version: summaryVersion, partitions, changes, scanned };
  const json = Buffer.from(JSON.stringify(header));
  let offset = lengthBytes + json.length;
  const bytes = new Uint8Array(offset + 4 * treeWordCount * saved.length);
  writeU32(bytes, 0, json.length);
  bytes.set(json, lengthBytes);
  for (const partition of saved) {
    const words = trees.treeOf(partition)!.words();
    for (let i = 0; i < treeWordCount; i++, offset += 4) writeU32(bytes, offset, words[i]!);
  }
  summaryFileOf(engine).saveOnClose(bytes);
}

/** Fills an empty context from the saved summary. Returns false if the data must be scanned. */
export function loadSummary(context: StoreContext): boolean {
  const { engine, partitions, trees, gcStats, hints, swept } = context;
  const bytes = summaryFileOf(engine).take();
  if (bytes === undefined) return false;
  let offset = lengthBytes + readU32(bytes, 0);
  // The engine has verified the checksum.
  const header: Header = JSON.parse(new TextDecoder().decode(bytes.subarray(lengthBytes, offset)));
  const { version, changes, scanned } = header;
  const isKnown = version >= changeLogVersionMin && version <= summaryVersion;
  if (!isKnown || header.partitions !== partitions) return false;
  if (changes !== undefined) context.changes.load(changes);
  if (scanned === undefined || version !== summaryVersion) return false;
  gcStats.load(scanned.gcStats, context.clock.now());
  hints.load(scanned.hints);
  context.locks.load(scanned.locks);
  swept.load(scanned.swept);
  for (const partition of scanned.trees) {
    const words = trees.treeOf(partition)!.words();
    for (let i = 0; i < treeWordCount; i++, offset += 4) words[i] = readU32(bytes, offset);
  }
  for (let partition = 0; partition < partitions; partition++) trees.markScanned(partition);
  return true;
}
