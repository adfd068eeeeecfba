/** Helpers that build flush and compaction jobs, run them in memory and read their output. */

import {
  atEntry,
  kindExpiring,
  kindTombstone,
  kindValue,
} from "../../native-free-engine/base/cursor.ts";
import type {
  CompactionJob,
  FlushJob,
  Job,
  JobResult,
} from "../../native-free-engine/compaction/job.ts";
import { jobSteps } from "../../native-free-engine/compaction/workers.ts";
import { Memtable } from "../../native-free-engine/memtable/memtable.ts";
import { BlockCache } from "../../native-free-engine/sstable/block-cache.ts";
import { Table } from "../../native-free-engine/sstable/table.ts";
import type { TableInfo } from "../../native-free-engine/sstable/table-info.ts";
import { recordTypeGroup, writeRecordHeader } from "../../native-free-engine/wal/record.ts";
import { MemoryDisk } from "../support/memory-disk/disk.ts";
import { keyAt, valueAt } from "./array-cursor.ts";
import { type Entry, format, text } from "./table-fixture.ts";

export interface Operation {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly kind: number;
  readonly expiry: number;
}

/** Encodes operations into a memtable arena. `offsets[i]` is the offset of `operations[i]`. */
export function buildArena(
  operations: readonly Operation[],
  options: { readonly firstSequence: number },
): { readonly arena: Uint8Array; readonly end: number; readonly offsets: readonly number[] } {
  const bytesMax = 1 << 20;
  const memtable = new Memtable({
    logNumber: 1,
    firstSequence: options.firstSequence,
    previous: { number: 0, end: 0 },
    hashSeed: format.hashSeed,
    bytesMax: Math.max(
      bytesMax,
      operations.reduce((sum, { key, value }) => sum + key.length + value.length + 64, 4096),
    ),
    allocatesFullSize: true,
  });
  const offsets: number[] = [];
  for (let next = 0; next < operations.length;) {
    const count = 1 + (next % 7);
    const record = memtable.beginRecord();
    const group = operations.slice(next, next + count);
    for (const { kind, key, value, expiry } of group) {
      offsets.push(memtable.encode(kind, key, value, expiry));
      memtable.index(offsets.at(-1)!);
    }
    writeRecordHeader(memtable.arena, record, 1, {
      type: recordTypeGroup,
      payloadBytes: memtable.endRecord(record),
      operations: group.length,
      durableSequence: 0,
    });
    next += count;
  }
  return { arena: memtable.arena, end: memtable.end, offsets };
}

export const directory = "/db";
const jobDefaults = { directory, format, snapshots: [], now: 0 };

/** A memory disk that counts open files. */
export class CountingDisk extends MemoryDisk {
  openFiles = 0;
  peakOpenFiles = 0;

  override openSync(...args: Parameters<MemoryDisk["openSync"]>) {
    const file = super.openSync(...args);
    let open = true;
    const close = file.closeSync.bind(file);
    file.closeSync = () => {
      if (open) this.openFiles--;
      open = false;
      close();
    };
    this.openFiles++;
    this.peakOpenFiles = Math.max(this.peakOpenFiles, this.openFiles);
    return file;
  }
}

export function newCountingDisk(): CountingDisk {
  const disk = new CountingDisk();
  disk.makeDirectorySync(directory);
  return disk;
}

export function runJobSync(disk: MemoryDisk, job: Job): JobResult {
  const steps = jobSteps(disk, job);
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
  }
}

export function flushJob(
  operations: readonly Operation[],
  fields: Partial<FlushJob> = {},
): FlushJob {
  const firstSequence = fields.firstSequence ?? 1000;
  const { arena, end } = buildArena(operations, { firstSequence });
  return { kind: "flush", ...jobDefaults, number: 1, arena, end, firstSequence, ...fields };
}

export function compactionJob(
  runs: readonly (readonly TableInfo[])[],
  fields: Partial<CompactionJob> = {},
): CompactionJob {
  const numbers = Array.from({ length: 100 }, (_, i) => 100 + i);
  return {
    kind: "compaction",
    ...jobDefaults,
    runs,
    numbers,
    tableBytes: 1 << 20,
    deeper: [],
    ...fields,
  };
}

function pathOf({ number }: TableInfo): string {
  return `${directory}/${String(number).padStart(6, "0")}.sst`;
}

export function openTable(disk: MemoryDisk, info: TableInfo): Table {
  const options = { disk, path: pathOf(info), info, hashSeed: format.hashSeed };
  return Table.open({ ...options, cache: new BlockCache(0) });
}

export function put(key: string, value = "", expiry = 0): Operation {
  const kind = expiry > 0 ? kindExpiring : kindValue;
  return { key: text(key), value: text(value), kind, expiry };
}

export function del(key: string): Operation {
  return { key: text(key), value: text(""), kind: kindTombstone, expiry: 0 };
}

/** Returns every entry of a table, including old versions and tombstones. */
export function readTableEntries(disk: MemoryDisk, info: TableInfo): Entry[] {
  const table = openTable(disk, info);
  const cursor = table.cursor({ commonPrefixLength: 0, allowsSyncRead: () => true });
  const entries: Entry[] = [];
  for (cursor.first(); cursor.state === atEntry; cursor.next()) {
    const { kind, sequence, expiry } = cursor;
    entries.push({ key: keyAt(cursor), value: valueAt(cursor), kind, sequence, expiry });
  }
  cursor.close();
  table.release();
  return entries;
}
