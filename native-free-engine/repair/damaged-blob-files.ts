/**
 * Relocates the readable values of damaged blob files while a quarantine rewrites the tables that
 * refer to them. An unreadable value becomes a tombstone, which hides the key's older versions.
 */
import { compare, successorKey } from "../base/bytes.ts";
import { blobName, blobPath } from "../base/file-names.ts";
import { BlobReader } from "../blob/reader.ts";
import type { BlobReference } from "../blob/reference.ts";
import { blobUsage } from "../blob/usage.ts";
import type { EngineComponents } from "../components.ts";
import { isFileDamage } from "../errors.ts";
import type { BlobReplacement } from "../sstable/copy-table.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import type { LostRange } from "./lost-range.ts";
import { type BadSectors, findBadSectors } from "./read-damaged-file.ts";

const valuesPerPause = 256;
/** Limits memory. Above this number, a lost key extends the previous range of its file. */
const singleKeyRangesMax = 100_000;

export class DamagedBlobFiles {
  /** The keys whose current value is unreadable, by the number of each damaged live file. */
  readonly lostRanges = new Map<number, LostRange[]>();
  readonly #components: EngineComponents;
  readonly #pause: (ms?: number) => Promise<void>;
  readonly #reader: BlobReader;
  readonly #badSectors = new Map<number, BadSectors>();
  #valueCount = 0;
  #lostKeyCount = 0;

  /** `damaged` holds file names. `pause` sleeps, and rejects to cancel the work. */
  constructor(
    components: EngineComponents,
    damaged: ReadonlySet<string>,
    pause: (ms?: number) => Promise<void>,
  ) {
    const { disk, directory, identity, tree } = components;
    this.#components = components;
    this.#pause = pause;
    this.#reader = new BlobReader({ disk, directory, hashSeed: identity.hashSeed });
    for (const number of blobUsage(tree.tableSet.version.levels.flat()).keys()) {
      if (damaged.has(blobName(number))) this.lostRanges.set(number, []);
    }
  }

  areReferencedBy({ blobFiles = [] }: TableInfo): boolean {
    return blobFiles.some(({ number }) => this.lostRanges.has(number));
  }

  /** Returns what a rewritten table stores for a reference, and records the key if it is lost. */
  async replace(key: Uint8Array, reference: BlobReference): Promise<BlobReplacement> {
    if (!this.lostRanges.has(reference.number)) return "reference";
    if (++this.#valueCount % valuesPerPause === 0) await this.#pause();
    const value = await this.#read(reference);
    if (value !== undefined) return value;
    if (this.#isCurrentValue(key, reference)) this.#addLostKey(key, reference.number);
    return "tombstone";
  }

  close(): void {
    this.#reader.closeAll();
  }

  /** Returns undefined if the value is lost. Rejects if the read error may be temporary. */
  async #read(reference: BlobReference): Promise<Uint8Array | undefined> {
    const { number, offset, recordBytes, valueBytes } = reference;
    if (this.#badSectors.get(number)?.overlap(offset, recordBytes)) return undefined;
    const value = new Uint8Array(valueBytes);
    try {
      await this.#reader.read(reference, value);
      return value;
    } catch (error) {
      if (!isFileDamage(error)) throw error;
      if (error.code === "CORRUPTION") return undefined;
      if (this.#badSectors.has(number)) throw error;
    }
    const { disk, directory } = this.#components;
    const path = blobPath(directory, number);
    this.#badSectors.set(number, await findBadSectors(disk, path, this.#pause));
    return this.#read(reference);
  }

  /** False if the value is garbage: overwritten, deleted or expired, but not compacted away yet. */
  #isCurrentValue(key: Uint8Array, { number, offset }: BlobReference): boolean {
    try {
      const current = this.#components.reader.findBlobReference(key);
      return current?.number === number && current.offset === offset;
    } catch (error) {
      if (isFileDamage(error)) return true;
      throw error;
    }
  }

  #addLostKey(key: Uint8Array, number: number): void {
    const ranges = this.lostRanges.get(number)!;
    const last = ranges.at(-1);
    const lt = successorKey(key);
    const isOverLimit = ++this.#lostKeyCount > singleKeyRangesMax;
    if (isOverLimit && last !== undefined && compare(last.lt, key) <= 0)
      ranges[ranges.length - 1] = { ...last, lt };
    else ranges.push({ gte: key, lt, filter: undefined });
  }
}
