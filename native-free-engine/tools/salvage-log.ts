/** Reads the intact records of a WAL file, skipping and reporting corrupt regions. */
import { readU32, trimTrailingZeros } from "../base/bytes.ts";
import { logName } from "../base/file-names.ts";
import type { Disk } from "../env/disk.ts";
import { EngineError } from "../errors.ts";
import { Memtable } from "../memtable/memtable.ts";
import {
  forEachOperation,
  isValidPayload,
  keyLengthMask,
  operationBytes,
} from "../wal/operation.ts";
import { fileHeaderBytes, readRecord, recordTypeGroup, recordTypeSeal } from "../wal/record.ts";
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
  const offsets: number[] = [];
  let at = fileHeaderBytes;
  let gapStart = at;
  const endGap = (to: number): void => {
    const end = trimTrailingZeros(arena, gapStart, to);
    if (end > gapStart) lostRegions.push({ file, offset: gapStart, bytes: end - gapStart });
  };
  while (at < bytes) {
    const found = tryReadOperations(arena, at, bytes, number);
    if (found === undefined) {
      at += 8;
      continue;
    }
    endGap(at);
    for (const offset of found.offsets) offsets.push(offset);
    at = found.next;
    gapStart = at;
  }
  endGap(bytes);
  if (log.end > bytes) lostRegions.push({ file, offset: bytes, bytes: log.end - bytes });
  return {
    number,
    firstSequence,
    endSequence: firstSequence + Math.max(gapStart, trimTrailingZeros(arena, gapStart, bytes)),
    operationCount: offsets.length,
    lostRegions,
    buildMemtable: (hashSeed) =>
      copyToMemtable(arena, offsets, { number, firstSequence, hashSeed }),
  };
}

/** Returns the operation offsets of the record at `at`, or undefined if it is invalid. */
function tryReadOperations(
  arena: Uint8Array,
  at: number,
  bytes: number,
  number: number,
): { readonly offsets: readonly number[]; readonly next: number } | undefined {
  const type = arena[at + 8];
  // Check the type first: computing a checksum at every offset could take quadratic time.
  if (type !== recordTypeGroup && type !== recordTypeSeal) return undefined;
  const record = readRecord(arena, at, bytes, number);
  if (record.kind !== "record") return undefined;
  const offsets: number[] = [];
  const { payloadAt, next, operations } = record;
  if (record.type === recordTypeSeal && operations > 0) return undefined;
  if (!isValidPayload(arena, payloadAt, next, operations)) return undefined;
  forEachOperation(arena, next, (offset) => offsets.push(offset), at);
  return { offsets, next };
}

function operationSizeAt(arena: Uint8Array, at: number): number {
  const kindAndKey = readU32(arena, at + 4);
  return operationBytes(kindAndKey >>> 24, kindAndKey & keyLengthMask, readU32(arena, at + 8));
}

function copyToMemtable(
  arena: Uint8Array,
  offsets: readonly number[],
  log: { readonly number: number; readonly firstSequence: number; readonly hashSeed: number },
): Memtable {
  const memtable = new Memtable({
    logNumber: log.number,
    firstSequence: log.firstSequence,
    previous: { number: 0, end: 0 },
    hashSeed: log.hashSeed,
    bytesMax: arena.length + 4096,
    allocatesFullSize: false,
  });
  memtable.ensureCapacity(arena.length);
  const at = memtable.beginRecord();
  for (const offset of offsets) {
    memtable.reindex(
      memtable.copyOperations(arena, offset, offset + operationSizeAt(arena, offset)),
    );
  }
  memtable.finishRecord(at, recordTypeGroup, offsets.length, 0);
  return memtable;
}
