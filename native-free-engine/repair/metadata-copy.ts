/**
 * A second copy of the few keys that no replica can supply, such as a node's identity. It is saved
 * before every flush, so each such key in a table is also in the copy. The file holds a u32
 * checksum, then a JSON array of [key, value] pairs in base64.
 */
import type { BatchOperation } from "../api.ts";
import { readU32, writeU32 } from "../base/bytes.ts";
import { pathIn, temporarySuffix } from "../base/file-names.ts";
import { checksum } from "../base/hash.ts";
import type { EngineComponents } from "../components.ts";
import { readWholeFile, tryRemove, writeFullySync } from "../env/disk.ts";
import { isTableDamage } from "../errors.ts";
import { openScan } from "../read/open-scan.ts";

const fileName = "METADATA";
const checksumBytes = 4;

export class MetadataCopy {
  readonly #components: EngineComponents;
  readonly #end: Uint8Array;
  readonly #path: string;
  /** The JSON in the file. Undefined if the file is missing or damaged. */
  #json: string | undefined;
  #saveQueue: Promise<void> = Promise.resolve();

  /** Copies the keys below `end`. */
  constructor(components: EngineComponents, end: Uint8Array) {
    this.#components = components;
    this.#end = end;
    this.#path = pathIn(components.directory, fileName);
    this.#json = this.#load();
  }

  get exists(): boolean {
    return this.#json !== undefined;
  }

  /** Updates the file. If a key is unreadable, rejects and keeps the previous copy. */
  save(): Promise<void> {
    const saved = this.#saveQueue.then(() => this.#save());
    this.#saveQueue = saved.catch(() => {});
    return saved;
  }

  /** Writes every key to the WAL again. Takes a value from the copy only if it is unreadable. */
  async restore(): Promise<void> {
    const { commit, clock } = this.#components;
    while (!commit.flushGroup() || commit.hasStalledWrites) await commit.waitForEarlierWrites();
    // Read and write in one tick, so that no concurrent write is overwritten.
    const puts = this.#pairs().flatMap(([encodedKey, copied]): BatchOperation[] => {
      const key = Buffer.from(encodedKey, "base64");
      const value = this.#readOr(key, Buffer.from(copied, "base64"));
      return value === undefined ? [] : [{ type: "put", key, value }];
    });
    if (puts.length > 0) await commit.writeBatch(puts, clock.now(), true);
  }

  /** Reads a key from the database, or from the copy if a damaged table is in the way. */
  read(key: Uint8Array): Uint8Array | undefined {
    const copied = new Map(this.#pairs()).get(Buffer.from(key).toString("base64"));
    return this.#readOr(key, copied === undefined ? undefined : Buffer.from(copied, "base64"));
  }

  #pairs(): [key: string, value: string][] {
    return JSON.parse(this.#json ?? "[]");
  }

  #readOr(key: Uint8Array, fallback: Uint8Array | undefined): Uint8Array | undefined {
    try {
      return this.#components.reader.getSync(key, undefined);
    } catch (error) {
      if (isTableDamage(error)) return fallback;
      throw error;
    }
  }

  #load(): string | undefined {
    const { disk } = this.#components;
    let bytes: Uint8Array;
    try {
      bytes = readWholeFile(disk, this.#path);
    } catch {
      // The next save replaces a missing or unreadable file.
      return undefined;
    }
    const isIntact = bytes.length > checksumBytes && readU32(bytes, 0) === this.#checksumOf(bytes);
    return isIntact ? Buffer.from(bytes).toString("utf8", checksumBytes) : undefined;
  }

  async #save(): Promise<void> {
    const { disk, directory } = this.#components;
    const pairs: string[][] = [];
    for await (const pair of openScan(this.#components, { lt: this.#end }, undefined)) {
      pairs.push(pair.map((bytes) => Buffer.from(bytes).toString("base64")));
    }
    const json = JSON.stringify(pairs);
    if (json === this.#json) return;
    const bytes = new Uint8Array(checksumBytes + json.length);
    bytes.set(Buffer.from(json), checksumBytes);
    writeU32(bytes, 0, this.#checksumOf(bytes));
    const temporary = this.#path + temporarySuffix;
    tryRemove(disk, temporary);
    const file = disk.openSync(temporary, "create");
    try {
      writeFullySync(file, bytes, 0, bytes.length, 0);
      await file.sync();
    } finally {
      file.closeSync();
    }
    disk.renameSync(temporary, this.#path);
    await disk.syncDirectory(directory);
    this.#json = json;
  }

  /** The seed makes the file of another database fail the check. */
  #checksumOf(bytes: Uint8Array): number {
    const { hashSeed } = this.#components.identity;
    return checksum(bytes, checksumBytes, bytes.length - checksumBytes, hashSeed);
  }
}
