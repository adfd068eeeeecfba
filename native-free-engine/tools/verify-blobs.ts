/** The blob checks of `verifyDatabase`: file sizes, record checksums and table references. */
import { blobName, tableName } from "../base/file-names.ts";
import type { BlobFileUsage } from "../blob/usage.ts";
import { corruptionError } from "../errors.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import { type BlobChecker, type BlobDamage, referencesIn } from "./blob-checker.ts";

/** For each damaged region, the number of a table's references that it makes unreadable. */
export type UnreadableValues = ReadonlyMap<BlobDamage, number>;

/**
 * Resolves every reference of an intact table. Throws CORRUPTION for a reference that fails
 * although its blob file has no damage there.
 */
export function verifyReferences(
  checker: BlobChecker,
  { number, blobFiles = [] }: TableInfo,
  table: Uint8Array,
): UnreadableValues {
  const recordedBytes = new Map(blobFiles.map((file) => [file.number, file.bytes]));
  const unreadable = new Map<BlobDamage, number>();
  for (const { reference, blockOffset } of referencesIn(table, number)) {
    if (checker.read(reference) !== undefined) continue;
    const damage = checker.damageAt(reference);
    const { bytes } = checker.checkFile(reference.number);
    const isTruncated = reference.offset >= bytes && bytes < recordedBytes.get(reference.number)!;
    if (damage !== undefined) unreadable.set(damage, (unreadable.get(damage) ?? 0) + 1);
    else if (!isTruncated) {
      const target = `${blobName(reference.number)} at byte ${reference.offset}`;
      const place = { file: tableName(number), offset: blockOffset };
      throw corruptionError(place, `the reference to ${target} matches no record`);
    }
  }
  return unreadable;
}

/**
 * Lists the problems of a blob file. `tables` has, for each table that refers to the file, the size
 * that it records and the result of `verifyReferences`, which a damaged table lacks.
 */
export function blobFileProblems(
  checker: BlobChecker,
  usage: BlobFileUsage,
  tables: readonly { recordedBytes: number; unreadable: UnreadableValues | undefined }[],
): { offset: number | undefined; what: string }[] {
  const { exists, bytes, damage } = checker.checkFile(usage.number);
  if (!exists) return [{ offset: undefined, what: "the blob file is missing" }];
  const isEveryTableChecked = tables.every(({ unreadable }) => unreadable !== undefined);
  const problems = damage.map((region) => {
    const values = tables.reduce((sum, { unreadable }) => sum + (unreadable?.get(region) ?? 0), 0);
    let what = region.problem;
    if (values > 0) what += `; ${values} ${values === 1 ? "value is" : "values are"} unreadable`;
    else if (isEveryTableChecked) what += "; the damage is only in garbage, so no value is lost";
    return { offset: region.offset, what };
  });
  const recorded = tables.find(({ recordedBytes }) => recordedBytes !== bytes)?.recordedBytes;
  if (recorded !== undefined) {
    const what = `the file is ${bytes} bytes long, but the manifest records ${recorded} bytes`;
    problems.push({ offset: Math.min(bytes, recorded), what });
  } else if (usage.referencedBytes > bytes) {
    const what = `tables refer to ${usage.referencedBytes} bytes, but the file has ${bytes}`;
    problems.push({ offset: 0, what });
  }
  return problems;
}
