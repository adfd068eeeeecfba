/**
 * Decides which keys of a quarantined file must keep failing their reads, because this node has
 * their only copy. The engine lists them in its manifest (manifest/lost-keys.ts).
 *
 * The token of every lost record is listed (lost-records.ts). While any is, lost key entries are listed too.
 * So a listing in either order fails instead of omitting a lost key, and a key of which one entry is known
 * to be missing is absent (read-record.ts).
 */
import { compare } from "../../../native-free-engine/base/bytes.ts";
import type {
  HalfOpenRange,
  LostKeys,
  TableLoss,
} from "../../../native-free-engine/online-repair.ts";
import { kindData, kindIndex, rangeOfKind } from "../encoding/keyspace.ts";

export interface SoleCopies {
  /** The data keys of the partitions that no other node owns, in ascending order. */
  readonly ranges: readonly HalfOpenRange[];
  /** The keys that are listed already. */
  readonly listed: readonly LostKeys[];
  readonly isIndexComplete: boolean;
}

export interface SplitLosses {
  /** The keys whose reads must keep failing. */
  readonly lostKeys: readonly LostKeys[];
  /** The ranges that other owners, or a rebuild of the key index, can refill. */
  readonly refillable: readonly TableLoss[];
}

/** Ranges that one quarantine lists of each kind, or one per file if it has more files. */
const rangesMax = 1024;
const dataRange = rangeOfKind(kindData);
const indexRange = rangeOfKind(kindIndex);

/** Returns the data keys of the partitions for which `isSole` is true. */
export function rangesOfPartitions(isSole: readonly boolean[]): HalfOpenRange[] {
  const startOf = (partition: number): Uint8Array => {
    if (partition === 0) return dataRange.gte;
    return partition === isSole.length
      ? dataRange.lt
      : dataKeyAt((partition * 2 ** 32) / isSole.length);
  };
  const ranges: HalfOpenRange[] = [];
  for (let first = isSole.indexOf(true); first >= 0;) {
    const next = isSole.indexOf(false, first);
    const end = next < 0 ? isSole.length : next;
    ranges.push({ gte: startOf(first), lt: startOf(end) });
    first = isSole.indexOf(true, end);
  }
  return ranges;
}

/** Returns the lower bound of the data keys whose token starts with the 32 bits of `high`. */
export function dataKeyAt(high: number): Uint8Array {
  if (high >= 2 ** 32) return dataRange.lt;
  const key = Buffer.alloc(5, kindData);
  key.writeUInt32BE(high, 1);
  return key;
}

export function splitLosses(losses: readonly TableLoss[], sole: SoleCopies): SplitLosses {
  const soleDataOf = ({ ranges }: TableLoss) => intersect(ranges, sole.ranges);
  const firstWithData = losses.find((loss) => soleDataOf(loss).length > 0);
  const keepsIndex = firstWithData !== undefined || sole.listed.length > 0;
  const countMax = Math.max(1, Math.floor(rangesMax / losses.length));
  const lostKeys = losses.flatMap((loss): LostKeys[] => {
    const { file, problem } = loss;
    const index = keepsIndex ? intersect(loss.ranges, [indexRange]) : [];
    const data = intersect(coalesce(soleDataOf(loss), countMax), sole.ranges);
    const ranges = [...data, ...coalesce(index, countMax)];
    return ranges.length === 0 ? [] : [{ file, problem, ranges, filter: loss.ranges[0]!.filter }];
  });
  // Until the index is complete, a lost record may lack its other entry.
  if (firstWithData !== undefined && !sole.isIndexComplete) {
    const { file, problem } = firstWithData;
    const losesKeyEntries = losses.some(({ ranges }) => intersect(ranges, [indexRange]).length > 0);
    const ranges = losesKeyEntries ? [...sole.ranges, indexRange] : [indexRange];
    lostKeys.push({ file, problem, ranges, filter: undefined });
  }
  const others = complement(keepsIndex ? [...sole.ranges, indexRange] : sole.ranges);
  const refillable = losses.map((loss) => ({ ...loss, ranges: intersect(loss.ranges, others) }));
  return { lostKeys, refillable };
}

/** Joins neighbours until at most `countMax` ranges remain. A blob file can lose thousands of keys. */
function coalesce(ranges: readonly HalfOpenRange[], countMax: number): HalfOpenRange[] {
  const sorted = ranges.toSorted((a, b) => compare(a.gte, b.gte));
  const groupSize = Math.ceil(sorted.length / countMax);
  const joined: HalfOpenRange[] = [];
  for (let first = 0; first < sorted.length; first += groupSize) {
    const ends = sorted.slice(first, first + groupSize).map(({ lt }) => lt);
    joined.push({ gte: sorted[first]!.gte, lt: ends.sort(compare).at(-1)! });
  }
  return joined;
}

export function intersect<Range extends HalfOpenRange>(
  ranges: readonly Range[],
  bounds: readonly HalfOpenRange[],
): Range[] {
  return ranges.flatMap((range) =>
    bounds.flatMap((bound) => {
      const gte = compare(range.gte, bound.gte) > 0 ? range.gte : bound.gte;
      const lt = compare(range.lt, bound.lt) < 0 ? range.lt : bound.lt;
      return compare(gte, lt) < 0 ? [{ ...range, gte, lt }] : [];
    }),
  );
}

/** Returns the data, hint and index keys outside `ranges`, which must be disjoint and ascending. */
export function complement(ranges: readonly HalfOpenRange[]): HalfOpenRange[] {
  const starts = [dataRange.gte, ...ranges.map(({ lt }) => lt)];
  return starts.map((gte, i) => ({ gte, lt: ranges[i]?.gte ?? indexRange.lt }));
}
