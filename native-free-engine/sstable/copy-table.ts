/**
 * Copies the intact blocks of a damaged table to a new table. Salvage and online repair both use it.
 *
 * A block is copied whole or not at all. It is skipped if its checksum is wrong, it cannot be
 * decoded, or its keys are out of order. The result lists every region of the file, so that the
 * caller can report the loss. For example, if the second of the blocks a–f, g–m and n–z is damaged,
 * salvage reports that block's byte range, and online repair reports the keys between f and n.
 */
import { compare } from "../base/bytes.ts";
import { blobBit, isBlobReference, kindTombstone } from "../base/cursor.ts";
import { type BlobReference, readReference } from "../blob/reference.ts";
import type { BlockColumns } from "./block-columns.ts";
import type { DecodedRegion } from "./intact-blocks.ts";
import type { TableInfo } from "./table-info.ts";
import type { TableWriter } from "./writer.ts";

/**
 * What the new table stores for an entry that refers to a blob file:
 *
 * - "reference": the same reference, because the blob file is intact.
 * - bytes: the value itself, which was read from a damaged blob file.
 * - "tombstone": the value is lost, and an older value of its key must not reappear.
 * - "nothing": the entry is omitted.
 */
export type BlobReplacement = "reference" | Uint8Array | "tombstone" | "nothing";

interface CopyJob {
  /** The sequence range that the new table records. */
  readonly sequences: { readonly min: number; readonly max: number };
  /** The table's largest key, if known. The copy ends after the block that holds it. */
  readonly largestKey?: Uint8Array;
  replaceBlob(
    key: Uint8Array,
    reference: BlobReference,
  ): BlobReplacement | Promise<BlobReplacement>;
  /** Whether to omit all entries of a key. */
  shouldDrop?(key: Uint8Array): boolean;
  /** Yields to the event loop. Rejects to cancel the copy. */
  pause?(): Promise<void>;
}

/** A byte range of the damaged table. */
interface CopiedRegion {
  readonly from: number;
  readonly to: number;
  /** The first and last key of a copied block. Undefined if the range was skipped. */
  readonly keys: { readonly first: Uint8Array; readonly last: Uint8Array } | undefined;
}

interface TableCopy {
  /** The new table, or undefined if no entry remains. */
  readonly output: TableInfo | undefined;
  /** In file order. */
  readonly regions: readonly CopiedRegion[];
}

const blocksPerPause = 32;
const emptyValue = new Uint8Array(0);

/** Finishes `writer`. If the new table is empty or the copy fails, deletes its files instead. */
export async function copyTable(
  blocks: Iterable<DecodedRegion>,
  writer: TableWriter,
  job: CopyJob,
): Promise<TableCopy> {
  const regions: CopiedRegion[] = [];
  let output: TableInfo | undefined;
  try {
    let lastKey: Uint8Array | undefined;
    let copiedBlocks = 0;
    for (const { from, to, columns } of blocks) {
      if (columns === undefined || !isInOrder(columns, lastKey)) {
        regions.push({ from, to, keys: undefined });
        continue;
      }
      await copyBlock(columns, writer, job);
      lastKey = columns.key(columns.entryCount - 1);
      regions.push({ from, to, keys: { first: columns.key(0), last: lastKey } });
      if (job.largestKey !== undefined && compare(lastKey, job.largestKey) >= 0) break;
      if (++copiedBlocks % blocksPerPause === 0) await job.pause?.();
    }
    if (writer.entryCount > 0) output = writer.finish(job.sequences).info;
    return { output, regions };
  } finally {
    if (output === undefined) writer.abandon();
  }
}

async function copyBlock(columns: BlockColumns, writer: TableWriter, job: CopyJob): Promise<void> {
  const { bytes, entryCount, valueAt, valueLength } = columns;
  for (let i = 0; i < entryCount; i++) {
    const key = columns.key(i);
    if (job.shouldDrop?.(key)) continue;
    const [kind, sequence, expiry] = [columns.kind[i]!, columns.sequence[i]!, columns.expiry[i]!];
    const value = isBlobReference(kind)
      ? await job.replaceBlob(key, readReference(bytes, valueAt[i]!))
      : undefined;
    if (value === undefined || value === "reference")
      writer.add(key, 0, key.length, bytes, valueAt[i]!, valueLength[i]!, kind, sequence, expiry);
    else if (value === "tombstone")
      writer.add(key, 0, key.length, emptyValue, 0, 0, kindTombstone, sequence, 0);
    else if (value !== "nothing")
      writer.add(key, 0, key.length, value, 0, value.length, kind & ~blobBit, sequence, expiry);
  }
}

/** Whether a block's entries are sorted, and follow `lastKey` of the previous block. */
function isInOrder(columns: BlockColumns, lastKey: Uint8Array | undefined): boolean {
  const { entryCount, sequence } = columns;
  let previous = lastKey;
  for (let i = 0; i < entryCount; i++) {
    const key = columns.key(i);
    const order = previous === undefined ? -1 : compare(previous, key);
    if (order > 0 || (order === 0 && (i === 0 || sequence[i]! >= sequence[i - 1]!))) return false;
    previous = key;
  }
  return true;
}
