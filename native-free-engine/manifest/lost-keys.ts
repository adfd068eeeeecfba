/**
 * The keys that a quarantine could not keep, and that no replica can refill. The manifest lists them
 * until the loss is accepted, so that they never read as absent.
 *
 * A quarantine removes the lost entries and every older entry that they may have hidden
 * (repair/quarantine.ts). An entry that a read still finds is therefore correct, and only a miss is
 * in doubt. For example, a lost block held the keys from "c" to "f":
 * - get("d") finds no entry, and fails with CORRUPTION.
 * - get("e") finds a newer value or tombstone, and returns it.
 * - get("cc") finds no entry, but the damaged table's Bloom filter rules the key out: it is absent.
 * - A scan from "a" fails when it reaches "c".
 */
import { compare, toBase64 } from "../base/bytes.ts";
import { parseFileName } from "../base/file-names.ts";
import { EngineError } from "../errors.ts";
import { mayContain, type TableFilter } from "../sstable/bloom-filter.ts";

export interface HalfOpenRange {
  readonly gte: Uint8Array;
  readonly lt: Uint8Array;
}

/** The keys that were lost with one table or blob file. */
export interface LostKeys {
  readonly file: string;
  readonly problem: string;
  readonly ranges: readonly HalfOpenRange[];
  /** The table's Bloom filter, if it was intact. */
  readonly filter: TableFilter | undefined;
}

/** The error of a read that needs a lost key. */
export class LostKeysError extends EngineError {
  constructor({ file, problem }: LostKeys) {
    super("CORRUPTION", `the call needs keys that were lost with a damaged file (${problem})`, {
      place: { file },
    });
  }
}

/**
 * Throws if a lookup that found no value may have missed a lost one. A tombstone proves nothing
 * about a blob file's keys, because a quarantine replaces each unreadable value with one.
 */
export function checkKeyNotLost(
  lostKeys: readonly LostKeys[],
  key: Uint8Array,
  hash: number,
  hasTombstone: boolean,
): void {
  for (const lost of lostKeys) {
    const { file, filter, ranges } = lost;
    if (hasTombstone && parseFileName(file).kind !== "blob") continue;
    if (filter && !mayContain(filter.bits, filter.bitCount, filter.probes, hash)) continue;
    if (ranges.some((range) => isInRange(range, key))) throw new LostKeysError(lost);
  }
}

export function isInRange({ gte, lt }: HalfOpenRange, key: Uint8Array): boolean {
  return compare(key, gte) >= 0 && compare(key, lt) < 0;
}

/** Returns the first lost range that a scan of [low, high) reaches. */
export function findLostRange(
  lostKeys: readonly LostKeys[],
  low: Uint8Array | undefined,
  high: Uint8Array | undefined,
  reverse: boolean,
): (HalfOpenRange & { readonly lost: LostKeys }) | undefined {
  if (low !== undefined && high !== undefined && compare(low, high) >= 0) return undefined;
  let first: ReturnType<typeof findLostRange>;
  for (const lost of lostKeys) {
    for (const { gte, lt } of lost.ranges) {
      if ((low && compare(lt, low) <= 0) || (high && compare(gte, high) >= 0)) continue;
      if (!first || (reverse ? compare(lt, first.lt) > 0 : compare(gte, first.gte) < 0))
        first = { gte, lt, lost };
    }
  }
  return first;
}

/** Returns the manifest's JSON form, in which keys and filter bits are base64. */
export function encodeLostKeys({ file, problem, ranges, filter }: LostKeys): object {
  return {
    file,
    problem,
    ranges: ranges.map(({ gte, lt }) => [toBase64(gte), toBase64(lt)]),
    filter: filter && { ...filter, bits: toBase64(filter.bits) },
  };
}

/** Returns an error message if `item` is not a result of `encodeLostKeys`. */
export function decodeLostKeys(item: unknown): LostKeys | string {
  const { file, problem, ranges, filter } = (item ?? {}) as Record<string, unknown>;
  if (typeof file !== "string" || typeof problem !== "string")
    return 'field "file" or "problem" is not a string';
  if (!Array.isArray(ranges) || !ranges.every(isStringPair))
    return 'field "ranges" is not a list of key pairs';
  const decoded = filter === undefined ? undefined : decodeFilter(filter);
  if (typeof decoded === "string") return decoded;
  const keyRanges = ranges.map(([gte, lt]) => ({ gte: fromBase64(gte), lt: fromBase64(lt) }));
  return { file, problem, ranges: keyRanges, filter: decoded };
}

function decodeFilter(filter: unknown): TableFilter | string {
  const { bits, bitCount, probes, keys } = (filter ?? {}) as Record<string, unknown>;
  if (typeof bits === "string" && isCount(bitCount) && isCount(probes) && isCount(keys)) {
    const bytes = fromBase64(bits);
    if (bitCount <= 8 * bytes.length) return { bits: bytes, bitCount, probes, keys };
  }
  return 'field "filter" is not a Bloom filter';
}

function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && Number(value) > 0;
}

function isStringPair(value: unknown): value is [string, string] {
  return (
    Array.isArray(value) && value.length === 2 && value.every((one) => typeof one === "string")
  );
}

function fromBase64(text: string): Uint8Array {
  return new Uint8Array(Buffer.from(text, "base64"));
}
