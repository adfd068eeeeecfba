/**
 * Builds small sample databases for corruption tests. A sample is either closed cleanly or left as
 * after a process kill. Together, the samples contain every type of database file. Each sample also
 * lists the expected keys and values after every write.
 */
import { compare } from "../../native-free-engine/base/bytes.ts";
import { type FileKind, parseFileName } from "../../native-free-engine/base/file-names.ts";
import type { LsmEngine } from "../../native-free-engine/engine.ts";
import {
  fileHeaderBytes,
  logMagic,
  readFileHeader,
  readRecord,
  recordTypeSeal,
} from "../../native-free-engine/wal/record.ts";
import { BlockableWorkers, directory, openFrozen } from "./frozen-env.ts";
import { abandon } from "./leaks.ts";
import { MemoryDisk } from "./memory-disk/disk.ts";

/** The keys and values of a database, as ASCII strings. */
export type Contents = ReadonlyMap<string, string>;

export interface Sample {
  readonly name: string;
  readonly disk: MemoryDisk;
  /** The contents after each write, from the empty database to the full one. */
  readonly states: readonly Contents[];
  /** Every key that was ever written. */
  readonly keys: readonly string[];
  readonly isClosed: boolean;
}

/** A WAL record's position. `writesFrom` counts the writes in this and all later records. */
export interface LogRecord {
  readonly file: string;
  readonly start: number;
  readonly next: number;
  readonly firstSequence: number;
  readonly durableSequence: number;
  readonly writesFrom: number;
}

export interface SampleShape {
  readonly name: string;
  readonly closes: boolean;
  /** Which WAL writes are synced: every third, only the first, or none. */
  readonly syncs: "often" | "once" | "never";
  /** If true, the last writes stay unflushed in several WAL files. */
  readonly logs: boolean;
  /** If true, most flushed values are in blob files. */
  readonly blobs?: boolean;
}

export async function buildSample(shape: SampleShape): Promise<Sample> {
  const disk = new MemoryDisk();
  disk.makeDirectorySync(directory);
  const workers = new BlockableWorkers(disk);
  const compression = ["deflate", "values"] as const;
  const blobs = shape.blobs ? { blobValueBytesMin: 7 } : {};
  const engine = await openFrozen(disk, { compression, ...blobs }, workers);
  const writer = new RecordingWriter(engine, shape.syncs);
  await writeTables(writer, engine);
  if (shape.logs) {
    workers.isBlocked = true;
    await writeLogs(writer);
  }
  const { states, keys } = writer;
  if (shape.closes) {
    const closing = engine.close();
    for (let turn = 0; turn < 3; turn++) await new Promise(setImmediate);
    workers.rejectPending();
    await closing;
  } else abandon(engine);
  const image = disk.clone();
  trimLogs(image);
  return { name: shape.name, disk: image, states, keys, isClosed: shape.closes };
}

/**
 * Writes SSTables on two levels. The tables use all compression codecs, and contain overwritten
 * keys, tombstones and values with a TTL.
 */
async function writeTables(writer: RecordingWriter, engine: LsmEngine): Promise<void> {
  for (let i = 0; i < 12; i++) await writer.put(`deep/${i}`, `${"lorem ipsum ".repeat(4)}${i}`);
  await engine.compact();
  for (let i = 0; i < 12; i += 2) await writer.put(`deep/${i}`, `second ${i}`);
  const snapshot = engine.snapshot();
  for (let i = 0; i < 12; i += 4) await writer.put(`deep/${i}`, `third ${i}`);
  await writer.delete("deep/3");
  await writer.put("lives", "a while", 60_000);
  await engine.flush();
  await writer.delete("deep/5");
  await writer.put("deep/4", "fourth");
  await writer.put("", "the empty key");
  await engine.flush();
  await snapshot.close();
}

/** Writes several WAL files, each with several records. One of the records is a batch. */
async function writeLogs(writer: RecordingWriter): Promise<void> {
  for (let i = 0; i < 14; i++) await writer.put(`log/${i}`, `${"x".repeat(60)}${i}`);
  await writer.delete("log/1");
  await writer.delete("deep/7");
  await writer.batch(["both", "of", "these"]);
  await writer.put("brief", "hour", 3_600_000);
  await writer.put("deep/0", "last");
}

class RecordingWriter {
  readonly states: Contents[] = [new Map()];
  readonly #engine: LsmEngine;
  readonly #syncs: SampleShape["syncs"];
  readonly #keys = new Set<string>();

  constructor(engine: LsmEngine, syncs: SampleShape["syncs"]) {
    this.#engine = engine;
    this.#syncs = syncs;
  }

  get keys(): readonly string[] {
    return [...this.#keys, "never", "zz"];
  }

  async put(key: string, value: string, ttlMs?: number): Promise<void> {
    const expiring = ttlMs === undefined ? {} : { ttlMs };
    await this.#engine.put(key, value, { sync: this.#shouldSync(), ...expiring });
    this.#record((state) => state.set(key, value), [key]);
  }

  async delete(key: string): Promise<void> {
    await this.#engine.delete(key, { sync: this.#shouldSync() });
    this.#record((state) => state.delete(key), [key]);
  }

  async batch(keys: readonly string[]): Promise<void> {
    const puts = keys.map((key) => ({ type: "put", key, value: `of ${key}` }) as const);
    await this.#engine.batch(puts, { sync: this.#shouldSync() });
    this.#record((state) => {
      for (const key of keys) state.set(key, `of ${key}`);
    }, keys);
  }

  /**
   * Whether to sync the next write. Each WAL record stores the last synced sequence number, which
   * recovery uses to distinguish corruption of synced data from a torn write.
   */
  #shouldSync(): boolean {
    if (this.#syncs === "often") return this.states.length % 3 === 0;
    return this.#syncs === "once" && this.states.at(-1)?.get("log/0") === undefined;
  }

  #record(change: (state: Map<string, string>) => void, keys: readonly string[]): void {
    const state = new Map(this.states.at(-1));
    change(state);
    this.states.push(state);
    for (const key of keys) this.#keys.add(key);
  }
}

/** Returns all WAL records in order. They correspond to the sample's last writes. */
export function readWalRecords(disk: MemoryDisk): readonly LogRecord[] {
  const records: (LogRecord & { readonly isSeal: boolean })[] = [];
  for (const { file, kind, number, bytes } of filesOf(disk)) {
    if (kind !== "log") continue;
    const found = readFileHeader(bytes, bytes.length, { magic: logMagic, number });
    if (found.kind !== "header") throw new Error(`${file}: ${found.kind}`);
    const { firstSequence } = found.header;
    for (let start = fileHeaderBytes; ;) {
      const record = readRecord(bytes, start, bytes.length, number);
      if (record.kind !== "record") break;
      const { durableSequence, next, type } = record;
      const isSeal = type === recordTypeSeal;
      records.push({ file, start, next, firstSequence, durableSequence, writesFrom: 0, isSeal });
      start = next;
    }
  }
  let writes = 0;
  return records
    .toReversed()
    .map((record) => {
      if (!record.isSeal) writes += 1;
      return { ...record, writesFrom: writes };
    })
    .toReversed();
}

export interface SampleFile {
  readonly file: string;
  readonly kind: FileKind;
  readonly number: number;
  readonly bytes: Uint8Array;
}

export function filesOf(disk: MemoryDisk): readonly SampleFile[] {
  return disk.files().map((path) => {
    const file = path.slice(directory.length + 1);
    return { file, ...parseFileName(file), bytes: disk.bytesOf(path) };
  });
}

/** Trims preallocated WAL space to about 64 bytes, to keep byte-by-byte tests fast. */
function trimLogs(disk: MemoryDisk): void {
  for (const { file, kind, bytes } of filesOf(disk)) {
    const end = bytes.findLastIndex((byte) => byte !== 0) + 1;
    if (kind !== "log" || bytes.length <= end + 64) continue;
    disk.replace(`${directory}/${file}`, bytes.slice(0, Math.ceil(end / 8) * 8 + 64));
  }
}

export function sortedPairs(contents: Contents): readonly (readonly [string, string])[] {
  return [...contents].sort(([a], [b]) => compare(Buffer.from(a), Buffer.from(b)));
}
