/** Checks blob files and resolves the references to them, for verify and salvage. */
import { isBlobReference } from "../base/cursor.ts";
import { blobPath } from "../base/file-names.ts";
import { BlobReader } from "../blob/reader.ts";
import { type BlobReference, readReference } from "../blob/reference.ts";
import type { Disk } from "../env/disk.ts";
import { hasCode, undefinedIfCorrupt } from "../errors.ts";
import { decodeBlocks } from "../sstable/intact-blocks.ts";
import { decodeMetadataFromFile } from "../sstable/metadata.ts";
import { scanBlobFile } from "./blob-records.ts";

export interface BlobDamage {
  readonly offset: number;
  readonly bytes: number;
  readonly problem: string;
}

export interface CheckedBlobFile {
  readonly exists: boolean;
  readonly bytes: number;
  /** Number of intact records, including garbage. */
  readonly records: number;
  /** By ascending offset. */
  readonly damage: readonly BlobDamage[];
}

/** Results by file number. Blob files are immutable, so several checkers can share them. */
export type CheckedBlobFiles = Map<number, CheckedBlobFile>;

const missingFile: CheckedBlobFile = { exists: false, bytes: 0, records: 0, damage: [] };

export class BlobChecker {
  readonly #disk: Pick<Disk, "openSync">;
  readonly #directory: string;
  readonly #hashSeed: number;
  readonly #reader: BlobReader;
  readonly #checkedFiles: CheckedBlobFiles;

  /** `disk` must limit the number of open descriptors. */
  constructor(
    disk: Pick<Disk, "openSync">,
    directory: string,
    hashSeed: number,
    checkedFiles: CheckedBlobFiles = new Map(),
  ) {
    this.#disk = disk;
    this.#directory = directory;
    this.#hashSeed = hashSeed;
    this.#reader = new BlobReader({ disk, directory, hashSeed });
    this.#checkedFiles = checkedFiles;
  }

  /** Checks every record of a file. Only the first call for a file reads it. */
  checkFile(number: number): CheckedBlobFile {
    let checked = this.#checkedFiles.get(number);
    try {
      checked ??= this.#scan(number);
    } catch (error) {
      if (!hasCode(error, "ENOENT")) throw error;
      checked = missingFile;
    }
    this.#checkedFiles.set(number, checked);
    return checked;
  }

  /** Returns a new copy of the value, or undefined unless an intact record matches `reference`. */
  read(reference: BlobReference): Uint8Array | undefined {
    const { number, offset, recordBytes, valueBytes } = reference;
    if (offset + recordBytes > this.checkFile(number).bytes) return undefined;
    return undefinedIfCorrupt(() => {
      const value = Buffer.allocUnsafe(valueBytes);
      this.#reader.readSync(reference, value);
      return value;
    });
  }

  /** Returns the damaged region in which a record starts, if there is one. */
  damageAt({ number, offset }: Pick<BlobReference, "number" | "offset">): BlobDamage | undefined {
    const region = this.checkFile(number).damage.findLast((each) => each.offset <= offset);
    return region !== undefined && offset < region.offset + region.bytes ? region : undefined;
  }

  close(): void {
    this.#reader.closeAll();
  }

  #scan(number: number): CheckedBlobFile {
    const file = this.#disk.openSync(blobPath(this.#directory, number), "read");
    try {
      let records = 0;
      const damage: BlobDamage[] = [];
      for (const { offset, bytes, problem } of scanBlobFile(file, number, this.#hashSeed)) {
        if (problem === undefined) records += 1;
        else damage.push({ offset, bytes, problem });
      }
      return { exists: true, bytes: file.bytesSync(), records, damage };
    } finally {
      file.closeSync();
    }
  }
}

/** Yields the blob references in the intact blocks of a whole table file. */
export function* referencesIn(
  table: Uint8Array,
  number: number,
): Generator<{ readonly reference: BlobReference; readonly blockOffset: number }> {
  const metadata = undefinedIfCorrupt(() => decodeMetadataFromFile(table, number));
  if (metadata !== undefined && metadata.properties.blobFiles === undefined) return;
  for (const { from, columns } of decodeBlocks(table, number, metadata)) {
    if (columns === undefined) continue;
    for (let i = 0; i < columns.entryCount; i++) {
      if (!isBlobReference(columns.kind[i]!)) continue;
      yield { reference: readReference(columns.bytes, columns.valueAt[i]!), blockOffset: from };
    }
  }
}
