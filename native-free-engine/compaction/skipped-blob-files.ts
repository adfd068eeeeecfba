/**
 * The blob files that a compaction could not relocate. Relocation is optional, and the damaged value
 * may have been overwritten, so the failure must not stop writes. A file is tried again once fewer
 * of its values are referred to.
 */
import { blobName } from "../base/file-names.ts";
import type { BlobFileUsage } from "../blob/usage.ts";
import type { EngineError } from "../errors.ts";
import { liveBlobFiles, type Version } from "../manifest/version.ts";

export class SkippedBlobFiles {
  readonly #byNumber = new Map<number, { referencedBytes: number; error: EngineError }>();

  /** The error of a wanted file that is still skipped. */
  errorIn(version: Version, isWanted: (file: BlobFileUsage) => boolean): EngineError | undefined {
    const file = this.#skipped(version).find(isWanted);
    return file && this.#byNumber.get(file.number)!.error;
  }

  /** Records `error` if it is in one of `files`, and returns whether it is. */
  add(version: Version, files: readonly BlobFileUsage[], error: EngineError): boolean {
    const number = files.find((file) => blobName(file.number) === error.place?.file)?.number;
    const file = liveBlobFiles(version).find((each) => each.number === number);
    if (file === undefined) return false;
    if (!this.#byNumber.has(file.number)) {
      const remedy = 'the file is kept; run "kvctl verify" to see whether a live value is damaged';
      process.emitWarning(`${error.message}; ${remedy}`, { code: "EVERWRITE_BLOB_DAMAGED" });
    }
    this.#byNumber.set(file.number, { referencedBytes: file.referencedBytes, error });
    return true;
  }

  exclude(version: Version, files: readonly BlobFileUsage[]): readonly BlobFileUsage[] {
    const skipped = new Set(this.#skipped(version).map(({ number }) => number));
    return skipped.size === 0 ? files : files.filter(({ number }) => !skipped.has(number));
  }

  #skipped(version: Version): readonly BlobFileUsage[] {
    if (this.#byNumber.size === 0) return [];
    return liveBlobFiles(version).filter(
      ({ number, referencedBytes }) =>
        this.#byNumber.get(number)?.referencedBytes === referencedBytes,
    );
  }
}
