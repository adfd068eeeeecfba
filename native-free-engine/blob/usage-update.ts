/** Updates the usage of blob files from the tables that an edit adds and removes. */
import type { BlobFileUsage, HasBlobFiles } from "./usage.ts";

/**
 * Returns the usage after the edit. `files` and the result are ordered by number. A file that loses
 * its last reference is left out.
 */
export function updateBlobUsage(
  files: readonly BlobFileUsage[],
  added: readonly HasBlobFiles[],
  removed: readonly HasBlobFiles[],
): readonly BlobFileUsage[] {
  const changes = new Float64Array(files.length);
  const newFiles = new Map<number, BlobFileUsage>();
  const count = ({ blobFiles = [] }: HasBlobFiles, sign: 1 | -1): void => {
    let next = 0;
    for (const file of blobFiles) {
      const { number, referencedBytes } = file;
      // A large table lists nearly every file, so the next one usually matches.
      const index = files[next]?.number === number ? next : indexOfFile(files, number);
      if (index >= 0) {
        changes[index]! += sign * referencedBytes;
        next = index + 1;
      } else {
        const before = newFiles.get(number)?.referencedBytes ?? 0;
        newFiles.set(number, { ...file, referencedBytes: before + referencedBytes });
      }
    }
  };
  for (const table of added) count(table, 1);
  for (const table of removed) count(table, -1);
  const updated: BlobFileUsage[] = [];
  for (let i = 0; i < files.length; i++) {
    const file = files[i]!;
    const referencedBytes = file.referencedBytes + changes[i]!;
    if (changes[i] === 0) updated.push(file);
    else if (referencedBytes > 0) updated.push({ ...file, referencedBytes });
  }
  return newFiles.size === 0 ? updated : [...updated, ...newFiles.values()].sort(byNumber);
}

/** Returns the `files` that are not among `others`. Both lists are ordered by number. */
export function withoutFiles(
  files: readonly BlobFileUsage[],
  others: readonly BlobFileUsage[],
): BlobFileUsage[] {
  let next = 0;
  return files.filter(({ number }) => {
    while (next < others.length && others[next]!.number < number) next++;
    return others[next]?.number !== number;
  });
}

export function byNumber(a: BlobFileUsage, b: BlobFileUsage): number {
  return a.number - b.number;
}

/** Binary search. Returns -1 if the file is absent. */
function indexOfFile(files: readonly BlobFileUsage[], number: number): number {
  let low = 0;
  let high = files.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (files[middle]!.number < number) low = middle + 1;
    else high = middle;
  }
  return files[low]?.number === number ? low : -1;
}
