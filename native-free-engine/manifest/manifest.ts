/**
 * Reads and writes the manifest (the log of version edits) and the CURRENT file that names it. The
 * first edit holds the full state. Format: docs/formats/engine.md.
 *
 * After syncing an edit, the writer appends a seal record, which proves that the edit was durable.
 * An unreadable edit is corruption if a later record proves that it was durable. Otherwise the edit
 * is a torn write. The seal starts a new sector, so one bad sector cannot destroy both the edit and
 * its seal. The next `append` or `finish` syncs the seal.
 *
 * Example: the manifest's last edit has a wrong checksum. If no seal follows, a crash interrupted
 * the edit, and the reader returns the state before it. If its seal follows, the edit had been
 * synced, and the engine may have deleted the files that it replaced. The reader then reports
 * damage.
 */

import { asBuffer, readU32, trimTrailingZeros } from "../base/bytes.ts";
import {
  currentFileName,
  logName,
  manifestName,
  parseFileName,
  pathIn,
} from "../base/file-names.ts";
import { hash32 } from "../base/hash.ts";
import type { Clock } from "../env/clock.ts";
import {
  allocateUnusedNumber,
  type Disk,
  type DiskFile,
  type FixedFile,
  readWholeFile,
  replaceFile,
  sectorBytes,
  tryRemove,
  writeFullySync,
} from "../env/disk.ts";
import { isDiskFullError, outOfSpaceError } from "../env/disk-space.ts";
import { briefWaitMs, retryWhileBusy } from "../env/retries.ts";
import {
  corruptionError,
  type EngineError,
  type FileLocation,
  ioError,
  isEngineError,
  isTransientError,
  undefinedIfCorrupt,
} from "../errors.ts";
import { describeTable } from "../sstable/metadata.ts";
import {
  fileHeaderBytes,
  manifestMagic,
  readFileHeader,
  readRecord,
  recordHeaderBytes,
  recordTypeEdit,
  recordTypeSeal,
  writeFileHeader,
  writeRecordHeader,
} from "../wal/record.ts";
import { listedBlobFilesMaxDefault, resolveBlobFileRanges } from "./blob-file-ranges.ts";
import {
  decodeEdit,
  decodeState,
  encodeEdit,
  encodeState,
  type PayloadFields,
  parsePayload,
} from "./json.ts";
import { type ManifestState, tryApplyEdit, type VersionEdit } from "./version.ts";

export type ManifestReadResult =
  | { readonly kind: "ok"; readonly state: ManifestState; readonly tornBytes: number }
  | { readonly kind: "missing" }
  | { readonly kind: "damaged"; readonly place: FileLocation; readonly what: string }
  | { readonly kind: "tooNew"; readonly what: string };

const jsonOpeningBraceByte = 0x7b;

export class ManifestWriter {
  readonly number: number;
  readonly #file: DiskFile;
  #fileBytes = 0;
  /** File offset up to which the manifest is synced. */
  #durableOffset = 0;
  #initialFileBytes = 0;
  /** True if the disk had no space for the seal of the last edit. */
  #isSealPending = false;
  #failure: EngineError | undefined;
  /**
   * Serializes `append` and `finish`. Each edit is followed by a record that marks all earlier
   * bytes as synced, so no other write may happen between the sync and that record.
   */
  #writeQueue: Promise<void> = Promise.resolve();

  private constructor(number: number, file: DiskFile) {
    this.number = number;
    this.#file = file;
  }

  /** Creates a manifest that holds `state`, and syncs the file and its directory. */
  static async create(
    disk: Disk,
    directory: string,
    number: number,
    state: ManifestState,
    listedBlobFilesMax = listedBlobFilesMaxDefault,
  ): Promise<ManifestWriter> {
    const path = pathIn(directory, manifestName(number));
    const header = new Uint8Array(fileHeaderBytes);
    writeFileHeader(header, 0, {
      magic: manifestMagic,
      number,
      firstSequence: 0,
      previousNumber: 0,
      previousEnd: 0,
    });
    let file: DiskFile | undefined;
    try {
      file = disk.openSync(path, "create");
      const writer = new ManifestWriter(number, file);
      writeFullySync(file, header, 0, header.length, 0);
      writer.#fileBytes = header.length;
      await writer.#writeEdit(encodeState(state, listedBlobFilesMax));
      await disk.syncDirectory(directory);
      writer.#initialFileBytes = writer.#fileBytes;
      return writer;
    } catch (cause) {
      file?.closeSync();
      if (file !== undefined) tryRemove(disk, path);
      throw ioError({ file: manifestName(number) }, "creation", cause);
    }
  }

  /** The error that disabled further appends, if any. */
  get failure(): EngineError | undefined {
    return this.#failure;
  }

  /** True if the file exceeds both `limitBytes` and 5 times its initial size. */
  shouldRoll(limitBytes: number): boolean {
    return this.#fileBytes > Math.max(limitBytes, 5 * this.#initialFileBytes);
  }

  /**
   * Resolves once the edit is durable. DISK_FULL means that the edit was not written, and the next
   * append overwrites any part of it. After another failure, every append rejects with that error.
   */
  append(edit: VersionEdit, listedBlobFilesMax = listedBlobFilesMaxDefault): Promise<void> {
    return this.#enqueue("write", () => this.#writeEdit(encodeEdit(edit, listedBlobFilesMax)));
  }

  /** Syncs the final record and closes the file. Called on clean shutdown. */
  async finish(): Promise<void> {
    try {
      await this.#enqueue("sync", () => this.#file.sync());
    } finally {
      this.close();
    }
  }

  close(): void {
    this.#file.closeSync();
  }

  #enqueue(operation: string, action: () => Promise<void>): Promise<void> {
    const done = this.#writeQueue.then(async () => {
      if (this.#failure !== undefined) throw this.#failure;
      try {
        await action();
      } catch (cause) {
        if (isEngineError(cause, "DISK_FULL")) throw cause;
        this.#failure = ioError({ file: manifestName(this.number) }, operation, cause);
        throw this.#failure;
      }
    });
    this.#writeQueue = done.catch(() => {});
    return done;
  }

  /** Writes and syncs an edit, then appends a seal record, which marks the edit as durable. */
  async #writeEdit(json: string): Promise<void> {
    if (this.#isSealPending) this.#writeSeal();
    const text = Buffer.from(json, "utf8");
    const textEnd = this.#fileBytes + recordHeaderBytes + text.length;
    const end = Math.ceil(textEnd / sectorBytes) * sectorBytes;
    const fileBytes = new Uint8Array(end - this.#fileBytes).fill(0x20);
    fileBytes.set(text, recordHeaderBytes);
    this.#writeRecord(fileBytes, recordTypeEdit);
    await this.#file.sync();
    this.#durableOffset = end;
    try {
      this.#writeSeal();
    } catch (error) {
      if (!isEngineError(error, "DISK_FULL")) throw error;
    }
  }

  #writeSeal(): void {
    this.#isSealPending = true;
    this.#writeRecord(new Uint8Array(recordHeaderBytes), recordTypeSeal);
    this.#isSealPending = false;
  }

  #writeRecord(fileBytes: Uint8Array, type: number): void {
    const payloadBytes = fileBytes.length - recordHeaderBytes;
    const fields = { type, payloadBytes, operations: 0, durableSequence: this.#durableOffset };
    writeRecordHeader(fileBytes, 0, this.number, fields, this.#fileBytes);
    try {
      writeFullySync(this.#file, fileBytes, 0, fileBytes.length, this.#fileBytes);
    } catch (cause) {
      throw isDiskFullError(cause) ? outOfSpaceError(manifestName(this.number), cause) : cause;
    }
    this.#fileBytes += fileBytes.length;
  }
}

/** Reads a manifest. Throws on I/O errors; reports corruption in the result. */
export function readManifest(disk: Disk, directory: string, number: number): ManifestReadResult {
  const file = manifestName(number);
  const bytes = readFile(disk, directory, file);
  if (bytes === undefined) return { kind: "missing" };
  const header = readFileHeader(bytes, bytes.length, { magic: manifestMagic, number });
  if (header.kind === "header") {
    const found = readEdits(bytes, number);
    if (found.kind !== "ok") return found;
    return { ...found, state: resolveBlobFileRanges(disk, directory, found.state) };
  }
  if (header.kind === "damaged") return corruptAt(number, 0, header.what);
  return { kind: "tooNew", what: `has format version ${header.version}` };
}

function corruptAt(number: number, offset: number, what: string): ManifestReadResult {
  return { kind: "damaged", place: { file: manifestName(number), offset }, what };
}

/**
 * Replays the edits. CURRENT is switched to a manifest only after the first edit is durable, so an
 * unreadable first edit is always corruption.
 */
function readEdits(bytes: Uint8Array, number: number): ManifestReadResult {
  let state: ManifestState | undefined;
  let at = fileHeaderBytes;
  let durable = 0;
  for (;;) {
    const edit = readRecord(bytes, at, bytes.length, number);
    if (edit.kind !== "record") {
      const what = edit.kind === "end" ? "edit record is missing" : edit.what;
      const proof = findDurabilityProof(bytes, at, number);
      if (proof !== undefined) return corruptAt(number, at, `${what}, and ${proof}`);
      if (state === undefined) return corruptAt(number, at, what);
      // Zeros are unwritten space, not a torn write.
      const isTorn = trimTrailingZeros(bytes, at, bytes.length) > at;
      return { kind: "ok", state, tornBytes: isTorn ? bytes.length - at : 0 };
    }
    if (edit.type !== recordTypeEdit || edit.durableSequence !== durable) {
      return corruptAt(number, at, "edit record has an invalid header");
    }
    const payload = parsePayload(asBuffer(bytes).toString("utf8", edit.payloadAt, edit.next));
    if (payload.kind === "tooNew") return payload;
    if (payload.kind === "damaged") return corruptAt(number, at, payload.what);
    const next =
      state === undefined ? decodeState(payload.fields) : applyEditRecord(state, payload.fields);
    if (typeof next === "string") return corruptAt(number, at, next);
    state = next;
    durable = edit.next;
    const seal = readRecord(bytes, durable, bytes.length, number);
    if (seal.kind === "record") {
      if (seal.type !== recordTypeSeal || seal.durableSequence !== durable) {
        return corruptAt(number, durable, "the sync marker after an edit has an invalid header");
      }
    } else {
      const what = seal.kind === "end" ? "seal record is missing" : seal.what;
      const proof = findDurabilityProof(bytes, durable, number);
      if (proof !== undefined) return corruptAt(number, durable, `${what}, and ${proof}`);
    }
    // Skip the seal record, which marks the edit as synced, even if the seal is unreadable. A power
    // failure can lose the seal but keep the next edit.
    at = durable + recordHeaderBytes;
  }
}

function applyEditRecord(state: ManifestState, fields: PayloadFields): ManifestState | string {
  const edit = decodeEdit(fields);
  if (typeof edit === "string") return edit;
  const version = tryApplyEdit(state.version, edit);
  if (typeof version === "string") return version;
  return {
    ...state,
    version,
    nextFile: Math.max(state.nextFile, edit.nextFile ?? 0),
    lastSequence: Math.max(state.lastSequence, edit.lastSequence ?? 0),
    logNumber: Math.max(state.logNumber, edit.logNumber ?? 0),
    sealedLogs: edit.sealedLogs ?? state.sealedLogs,
    ...(edit.isClosed && { unfinishedFiles: undefined }),
  };
}

/**
 * Searches for a later record which proves that the data at offset `from` had been synced. Returns
 * a description of that record for an error message, or undefined if there is none.
 */
function findDurabilityProof(bytes: Uint8Array, from: number, number: number): string | undefined {
  for (let at = from; at + recordHeaderBytes <= bytes.length; at += 8) {
    // Check the record type first: computing a checksum at every offset could take quadratic time.
    const type = bytes[at + 8];
    if (type === recordTypeSeal ? readU32(bytes, at + 4) !== 0 : type !== recordTypeEdit) continue;
    if (type === recordTypeEdit && bytes[at + recordHeaderBytes] !== jsonOpeningBraceByte) continue;
    const record = readRecord(bytes, at, bytes.length, number);
    if (record.kind === "record" && record.durableSequence > from) {
      return `the record at byte ${at} shows that this data was durable`;
    }
  }
  return undefined;
}

/** Reads the whole file, or at most `limit` bytes. Returns undefined if it does not exist. */
function readFile(
  disk: Disk,
  directory: string,
  file: string,
  limit?: number,
): Uint8Array | undefined {
  const path = pathIn(directory, file);
  try {
    return disk.existsSync(path) ? readWholeFile(disk, path, limit) : undefined;
  } catch (cause) {
    throw ioError({ file }, "read", cause);
  }
}

/**
 * Result of reading CURRENT, which holds the active manifest's name and a checksum. If CURRENT is
 * corrupt, the engine does not guess a manifest: an old one may list deleted tables.
 */
export type CurrentReadResult =
  | { readonly kind: "ok"; readonly number: number }
  | { readonly kind: "missing" }
  | { readonly kind: "damaged"; readonly what: string };

/** Maximum number of bytes to read from CURRENT. Every valid CURRENT file is shorter. */
const currentFileBytesMax = 64;

export const currentFile: FixedFile = {
  name: currentFileName,
  isOwn: (bytes) => {
    const text = asBuffer(bytes).toString("latin1", 0, trimTrailingZeros(bytes, 0, bytes.length));
    return "MANIFEST-".startsWith(text) || /^MANIFEST-\d+( [\da-f]{0,8}\n?)?$/.test(text);
  },
};

export function readCurrent(disk: Disk, directory: string): CurrentReadResult {
  const text = readCurrentText(disk, directory);
  return text === undefined ? { kind: "missing" } : parseCurrent(text);
}

/** Returns up to 64 bytes of CURRENT without validation, or undefined if the file is missing. */
export function readCurrentText(disk: Disk, directory: string): string | undefined {
  const bytes = readFile(disk, directory, currentFileName, currentFileBytesMax);
  return bytes && Buffer.from(bytes).toString("latin1");
}

/** Atomically points CURRENT at a manifest, which must already be durable. */
export async function switchCurrent(
  disk: Disk,
  directory: string,
  number: number,
  clock: Clock,
  waitMsMax?: number,
): Promise<void> {
  try {
    const bytes = Buffer.from(encodeCurrent(number));
    await replaceFile({ disk, clock, directory }, currentFile, bytes, waitMsMax);
  } catch (cause) {
    throw ioError({ file: currentFileName }, "replacement", cause);
  }
}

export function encodeCurrent(number: number): string {
  const name = manifestName(number);
  const bytes = Uint8Array.from(Buffer.from(name, "latin1"));
  const sum = hash32(bytes, 0, bytes.length, 0).toString(16).padStart(8, "0");
  return `${name} ${sum}\n`;
}

export function parseCurrent(content: string): CurrentReadResult {
  const { kind, number } = parseFileName(content.slice(0, Math.max(0, content.indexOf(" "))));
  // Git converts the newline in a checkout with core.autocrlf.
  const line = content.replace("\r\n", "\n");
  if (kind === "manifest" && line === encodeCurrent(number)) return { kind: "ok", number };
  const preview = JSON.stringify(content.slice(0, 40));
  return { kind: "damaged", what: `expected a manifest name and its checksum, found ${preview}` };
}

/** After a transient error, the old manifest stays in use for at least this long. */
const rollRetryDelayMs = 2_000;

interface RollingManifestOptions {
  readonly clock: Clock;
  readonly disk: Disk;
  readonly directory: string;
  /** File size that a manifest must exceed before a new one is started. */
  readonly rollBytes: number;
  readonly allocateFileNumber: () => number;
  /** Returns the current state, before the pending edit is applied. */
  readonly getState: () => ManifestState;
  readonly listedBlobFilesMax: () => number;
}

/** Appends edits to the manifest. Starts a new manifest when the current one grows too large. */
export class RollingManifest {
  readonly #options: RollingManifestOptions;
  #activeWriter: ManifestWriter | undefined;
  #nextRollAtMs = Number.NEGATIVE_INFINITY;

  /** Without `first`, the first append starts a new manifest. */
  constructor(first: ManifestWriter | undefined, options: RollingManifestOptions) {
    this.#activeWriter = first;
    this.#options = options;
  }

  /** The error that disabled further appends, if any. */
  get failure(): EngineError | undefined {
    return this.#activeWriter?.failure;
  }

  /** Resolves once the edit is durable. Calls must not overlap. */
  async append(edit: VersionEdit): Promise<void> {
    const { clock, rollBytes, listedBlobFilesMax } = this.#options;
    if (this.#activeWriter === undefined) await this.roll();
    else if (this.#activeWriter.shouldRoll(rollBytes) && clock.elapsed() >= this.#nextRollAtMs) {
      await this.roll(briefWaitMs).catch((error: unknown) => {
        if (!isTransientError(error)) throw error;
        this.#nextRollAtMs = clock.elapsed() + rollRetryDelayMs;
      });
    }
    await this.#activeWriter!.append(edit, listedBlobFilesMax());
  }

  async finish(): Promise<void> {
    await this.#activeWriter?.finish();
  }

  close(): void {
    this.#activeWriter?.close();
  }

  /** Starts a new manifest. After a transient error, the old one stays in use. */
  async roll(waitMsMax?: number): Promise<void> {
    const previous = this.#activeWriter;
    const { disk, clock, directory, getState, listedBlobFilesMax } = this.#options;
    const number = allocateUnusedNumber(this.#options, manifestName);
    let next: ManifestWriter | undefined;
    try {
      const create = () =>
        ManifestWriter.create(disk, directory, number, getState(), listedBlobFilesMax());
      next = await retryWhileBusy(clock, create, waitMsMax);
      await switchCurrent(disk, directory, number, clock, waitMsMax);
    } catch (error) {
      next?.close();
      // After any other error, CURRENT may already name the new manifest.
      if (next !== undefined && isTransientError(error))
        tryRemove(disk, pathIn(directory, manifestName(number)));
      throw error;
    }
    this.#activeWriter = next;
    previous?.close();
    if (previous !== undefined) tryRemove(disk, pathIn(directory, manifestName(previous.number)));
  }
}

/**
 * Throws CORRUPTION if the manifest has lost its last edits. `names` lists the database's files.
 *
 * A WAL file is deleted only after the manifest records the flush. Edits are therefore missing if
 * the oldest required WAL file is gone and a table outside the manifest holds newer data. A crash
 * cannot cause this state, because a flush syncs the WAL's directory entry before creating a table.
 */
export function checkManifestNotTruncated(
  disk: Disk,
  directory: string,
  names: readonly string[],
  state: ManifestState,
): void {
  // A WAL that lost its content in a crash may not count as a file of the database.
  const log = logName(state.logNumber);
  if (names.includes(log) || disk.existsSync(pathIn(directory, log))) return;
  const known = new Set(state.version.levels.flat().map((table) => table.number));
  for (const file of names) {
    const { kind, number } = parseFileName(file);
    // Skip tables that are older than the missing WAL, because they cannot hold its data.
    if (kind !== "table" || known.has(number) || number < state.logNumber) continue;
    const table = undefinedIfCorrupt(() => describeTable(disk, pathIn(directory, file), number));
    if (table === undefined || table.info.maxSequence <= state.lastSequence) continue;
    const what = `the table is newer than the manifest, and ${log} is missing`;
    throw corruptionError({ file, offset: 0 }, `${what}: the manifest is truncated`);
  }
}
