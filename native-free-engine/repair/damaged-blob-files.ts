/**
 * Relocates the readable values of damaged blob files while a quarantine rewrites the tables that
 * refer to them. An unreadable value becomes a tombstone, which hides the key's older versions.
 */
import { compare, successorKey } from "../base/bytes.ts";
import { blobBit, isBlobReference, kindTombstone } from "../base/cursor.ts";
import { blobName, blobPath } from "../base/file-names.ts";
import { BlobReader } from "../blob/reader.ts";
import { type BlobReference, readReference } from "../blob/reference.ts";
import { blobUsage } from "../blob/usage.ts";
import type { EngineComponents } from "../components.ts";
import { isFileDamage } from "../errors.ts";
import type { BlockColumns } from "../sstable/block-columns.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import type { TableWriter } from "../sstable/writer.ts";
import type { LostRange } from "./lost-range.ts";
import { type BadSectors, findBadSectors } from "./read-damaged-file.ts";

const valuesPerPause = 256;
/** Limits memory. Above this number, a lost key extends the previous range of its file. */
const singleKeyRangesMax = 100_000;
const emptyValue = new Uint8Array(0);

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

  /** Like `copyEntries` (intact-blocks.ts), but copies no reference to a damaged file. */
  async copyEntries(
    columns: BlockColumns,
    writer: TableWriter,
    shouldDrop: (key: Uint8Array) => boolean,
  ): Promise<void> {
    const { bytes, entryCount, valueAt, valueLength } = columns;
    for (let i = 0; i < entryCount; i++) {
      const key = columns.key(i);
      if (shouldDrop(key)) continue;
      const [kind, sequence, expiry] = [columns.kind[i]!, columns.sequence[i]!, columns.expiry[i]!];
      const reference = isBlobReference(kind) ? readReference(bytes, valueAt[i]!) : undefined;
      if (reference === undefined || !this.lostRanges.has(reference.number)) {
        writer.add(key, 0, key.length, bytes, valueAt[i]!, valueLength[i]!, kind, sequence, expiry);
        continue;
      }
      if (++this.#valueCount % valuesPerPause === 0) await this.#pause();
      const value = await this.#read(reference);
      if (value === undefined) {
        writer.add(key, 0, key.length, emptyValue, 0, 0, kindTombstone, sequence, 0);
        if (this.#isCurrentValue(key, reference)) this.#addLostKey(key, reference.number);
      } else {
        writer.add(key, 0, key.length, value, 0, value.length, kind & ~blobBit, sequence, expiry);
      }
    }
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
