/**
 * A second copy of the few keys that no replica can supply, such as a node's identity. It is saved
 * before every flush. The file holds a u32 checksum, then `Contents` as JSON.
 *
 * The copy is stale after a failed save, or after release 0.1.0 has written to the database.
 * Its sequence number keeps it from replacing the contents of a newer table.
 */

import type { BatchOperation } from "../api.ts";
import { asBuffer, compare, readU32, toBase64, writeU32 } from "../base/bytes.ts";
import { parseFileName, pathIn } from "../base/file-names.ts";
import { checksum } from "../base/hash.ts";
import type { RepairHooks } from "../base/repair-hooks.ts";
import type { EngineComponents } from "../components.ts";
import type { Clock } from "../env/clock.ts";
import {
  type Disk,
  type FixedFile,
  findOwnName,
  readWholeFile,
  replaceFixedFile,
} from "../env/disk.ts";
import { briefWaitMs, retryWhileBusy } from "../env/retries.ts";
import { type EngineError, isFileDamage } from "../errors.ts";
import type { Version } from "../manifest/version.ts";
import { openScan } from "../read/open-scan.ts";

const checksumBytes = 4;

const copyFile: FixedFile = {
  name: "METADATA",
  isOwn: (start) => asBuffer(start).toString("latin1", checksumBytes).startsWith('{"sequence":'),
};

interface Contents {
  /** The copy reflects every write below this sequence number. */
  readonly sequence: number;
  /** The copy holds the keys below this one, which is in base64. */
  readonly end: string;
  /** Keys and values in base64. */
  readonly pairs: readonly (readonly [key: string, value: string])[];
}

const noContents: Contents = { sequence: -1, end: "", pairs: [] };

export class MetadataCopy {
  readonly #components: EngineComponents;
  readonly #end: Uint8Array;
  /** The JSON in the file. Undefined if the file is missing or damaged. */
  #json: string | undefined;
  #contents: Contents;
  #saveQueue: Promise<void> = Promise.resolve();

  /** Copies the keys below `end`, which defaults to the bound in the existing file. */
  constructor(components: EngineComponents, end?: Uint8Array) {
    this.#components = components;
    this.#json = this.#load();
    this.#contents = this.#json === undefined ? noContents : JSON.parse(this.#json);
    this.#end = end ?? Buffer.from(this.#contents.end, "base64");
  }

  /**
   * True if the copy was saved after every write in the live table named `file`. For a blob file,
   * that must hold for each table that refers to it and may hold a copied key.
   */
  covers(file = "", version: Version = this.#components.tree.tableSet.version): boolean {
    const { kind, number } = parseFileName(file);
    const tables = version.levels.flat().filter((table) => {
      if (kind !== "blob") return kind === "table" && table.number === number;
      const { smallest, blobFiles = [] } = table;
      return compare(smallest, this.#end) < 0 && blobFiles.some((blob) => blob.number === number);
    });
    const { sequence } = this.#contents;
    return tables.length > 0 && tables.every(({ maxSequence }) => maxSequence <= sequence);
  }

  /**
   * Updates the file. If a value is unreadable and the copy covers it, keeps that value and calls
   * `onDamage`. After any other read error, rejects and keeps the previous copy.
   */
  save(onDamage: (error: EngineError) => void = () => {}): Promise<void> {
    const saved = this.#saveQueue.then(() => this.#save(onDamage));
    this.#saveQueue = saved.catch(() => {});
    return saved;
  }

  /** Writes every key to the WAL again. Takes a value from the copy only if it is unreadable. */
  async restore(): Promise<void> {
    const { commit, clock, diskSpace } = this.#components;
    diskSpace.checkWriteAllowed("reserved");
    while (!commit.flushGroup() || commit.hasStalledWrites) await commit.waitForEarlierWrites();
    // Read and write in one tick, so that no concurrent write is overwritten.
    const puts = this.#contents.pairs.flatMap(([encodedKey, copied]): BatchOperation[] => {
      const key = Buffer.from(encodedKey, "base64");
      const value = this.#readOr(key, (error) => {
        if (!this.covers(error.place?.file)) throw error;
        return copied;
      });
      return value === undefined ? [] : [{ type: "put", key, value }];
    });
    if (puts.length > 0) await commit.writeBatch(puts, clock.now(), true);
  }

  /** Reads a key from the database, or from the copy if a damaged file is in the way. */
  read(key: Uint8Array): Uint8Array | undefined {
    return this.#readOr(key, () => this.#copiedValue(key));
  }

  #copiedValue(key: Uint8Array): string | undefined {
    const encoded = toBase64(key);
    return this.#contents.pairs.find(([other]) => other === encoded)?.[1];
  }

  #readOr(
    key: Uint8Array,
    readCopy: (damage: EngineError) => string | undefined,
  ): Uint8Array | undefined {
    try {
      return this.#components.reader.getSync(key, undefined);
    } catch (error) {
      if (!isFileDamage(error)) throw error;
      const copied = readCopy(error);
      return copied === undefined ? undefined : Buffer.from(copied, "base64");
    }
  }

  #load(): string | undefined {
    const { disk, directory } = this.#components;
    let bytes: Uint8Array;
    try {
      bytes = readWholeFile(disk, copyPath(disk, directory));
    } catch {
      // The next save replaces a missing or unreadable file.
      return undefined;
    }
    const isIntact = bytes.length > checksumBytes && readU32(bytes, 0) === this.#checksumOf(bytes);
    return isIntact ? Buffer.from(bytes).toString("utf8", checksumBytes) : undefined;
  }

  async #save(onDamage: (error: EngineError) => void): Promise<void> {
    // The bound is unknown if an offline tool found the file damaged.
    if (this.#end.length === 0) return;
    const { clock, tree } = this.#components;
    // This bound changes once per memtable, so most saves between flushes write nothing.
    const sequence = tree.activeSegment.memtable.firstSequence;
    const pairs: [string, string][] = [];
    const { version } = tree.tableSet;
    // A damaged blob file must not make the copy stale. Compactions copy the references to it into
    // newer tables, which a stale copy would not cover.
    const keys = openScan(this.#components, { lt: this.#end, values: false }, undefined);
    for await (const [key] of keys) {
      const readCopy = (error: EngineError): string | undefined => {
        if (!this.covers(error.place?.file, version)) throw error;
        onDamage(error);
        return this.#copiedValue(key);
      };
      const value = await retryWhileBusy(clock, () => this.#readOr(key, readCopy));
      if (value !== undefined) pairs.push([toBase64(key), toBase64(value)]);
    }
    const contents = { sequence, end: toBase64(this.#end), pairs };
    const json = JSON.stringify(contents);
    if (json === this.#json) return;
    const bytes = new Uint8Array(checksumBytes + json.length);
    bytes.set(Buffer.from(json), checksumBytes);
    writeU32(bytes, 0, this.#checksumOf(bytes));
    await replaceFixedFile(this.#components, copyFile, bytes, briefWaitMs);
    this.#json = json;
    this.#contents = contents;
  }

  /** The seed makes the file of another database fail the check. */
  #checksumOf(bytes: Uint8Array): number {
    const { hashSeed } = this.#components.identity;
    return checksum(bytes, checksumBytes, bytes.length - checksumBytes, hashSeed);
  }
}

function copyPath(disk: Disk, directory: string): string {
  return pathIn(directory, findOwnName(disk, directory, copyFile));
}

/** Call before creating a `MetadataCopy`, which takes a busy file for a missing one. Never rejects. */
export async function waitForMetadataCopy(
  disk: Disk,
  clock: Clock,
  directory: string,
): Promise<void> {
  const open = (): void => disk.openSync(copyPath(disk, directory), "read").closeSync();
  await retryWhileBusy(clock, open).catch(() => {});
}

/**
 * Hooks for an engine without online repair, such as `kvctl compact` on a stopped node. They update
 * an existing copy on close, so that it covers the new tables.
 */
export function offlineMetadataHooks(
  disk: Disk,
  directory: string,
  getComponents: () => EngineComponents,
): RepairHooks | undefined {
  if (!disk.existsSync(pathIn(directory, copyFile.name))) return undefined;
  return {
    report: () => false,
    beforeFlush: async () => {},
    beforeClose: async () => {
      try {
        await new MetadataCopy(getComponents()).save();
      } catch {
        // A stale copy is safe, and the node replaces it at startup.
      }
    },
  };
}

/** Whether the directory has a copy, which only a node creates. False if that cannot be read. */
export function hasMetadataCopy(disk: Disk, directory: string): boolean {
  try {
    return disk.existsSync(copyPath(disk, directory));
  } catch {
    return false;
  }
}
