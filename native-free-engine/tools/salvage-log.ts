/** Reads the intact records of a WAL file, skipping and reporting corrupt regions. */

import { trimTrailingZeros } from "../base/bytes.ts";
import { logName } from "../base/file-names.ts";
import type { Disk } from "../env/disk.ts";
import { EngineError } from "../errors.ts";
import { Memtable } from "../memtable/memtable.ts";
import { forEachOperation, hasValidOperations } from "../wal/operation.ts";
import { fileHeaderBytes, recordTypeGroup, scanRecords } from "../wal/record.ts";
import { loadLog } from "../wal/replay.ts";
import type { LostRegion } from "./salvage-table.ts";

export interface SalvagedLog {
  readonly number: number;
  readonly firstSequence: number;
  /** Sequence number at the end of the last record, even if that record is corrupt. */
  readonly endSequence: number;
  readonly operationCount: number;
  /** Unreadable regions. Each held at least one record. */
  readonly lostRegions: readonly LostRegion[];
  /** Builds a memtable that holds all operations recovered from this WAL file. */
  readonly buildMemtable: (hashSeed: number) => Memtable;
}

/**
 * Reads the intact records of one WAL file. If the file header is corrupt, sequence numbers start
 * at `log.nextSequence`. `log.end` is the file length recorded in the manifest, or 0 if unknown.
 */
export function salvageLog(
  disk: Disk,
  directory: string,
  log: { readonly number: number; readonly nextSequence: number; readonly end: number },
): SalvagedLog {
  const { number } = log;
  const file = logName(number);
  const { arena, bytes, header } = loadLog(disk, directory, number);
  if (header.kind === "tooNew") {
    throw new EngineError(
      "FORMAT_TOO_NEW",
      `${file} has unsupported format version ${header.version}; upgrade Everwrite`,
    );
  }
  const hasValidHeader = header.kind === "header";
  const firstSequence = hasValidHeader ? header.header.firstSequence : log.nextSequence;
  const lostRegions: LostRegion[] = hasValidHeader
    ? []
    : [{ file, offset: 0, bytes: fileHeaderBytes }];
  const operations: [from: number, to: number][] = [];
  let gapStart = fileHeaderBytes;
  const endGap = (to: number): void => {
    const end = trimTrailingZeros(arena, gapStart, to);
    if (end > gapStart) lostRegions.push({ file, offset: gapStart, bytes: end - gapStart });
  };
  for (const { at, record } of scanRecords(arena.subarray(0, bytes), number)) {
    if (record === undefined || !hasValidOperations(arena, record)) continue;
    endGap(at);
    forEachOperation(arena, record.next, (from, size) => operations.push([from, from + size]), at);
    gapStart = record.next;
  }
  endGap(bytes);
  if (log.end > bytes) lostRegions.push({ file, offset: bytes, bytes: log.end - bytes });
  const buildMemtable = (hashSeed: number): Memtable => {
    const memtable = new Memtable({
      logNumber: number,
      firstSequence,
      previous: { number: 0, end: 0 },
      hashSeed,
      bytesMax: arena.length + 4096,
      allocatesFullSize: false,
    });
    memtable.ensureCapacity(arena.length);
    const at = memtable.beginRecord();
    for (const [from, to] of operations) memtable.reindex(memtable.copyOperations(arena, from, to));
    memtable.finishRecord(at, recordTypeGroup, operations.length, 0);
    return memtable;
  };
  return {
    number,
    firstSequence,
    endSequence: firstSequence + Math.max(gapStart, trimTrailingZeros(arena, gapStart, bytes)),
    operationCount: operations.length,
    lostRegions,
    buildMemtable,
  };
}
