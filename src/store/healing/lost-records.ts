/**
 * Works out which records a quarantine loses. The engine reports ranges of lost entries, of either kind
 * (encoding/placement.ts), but the damage log and the replicas need the tokens of the lost records.
 *
 * - A range of key entries holds keys of any partition. Their headers give their tokens.
 * - A range of token entries loses no value if each of its keys has its record in the key entry.
 *
 * Both searches scan the other kind of entry, before the quarantine removes anything. If that scan meets
 * damage too, or some records have no header, they assume that any token is affected.
 */
import { compare } from "../../../native-free-engine/base/bytes.ts";
import { parseFileName } from "../../../native-free-engine/base/file-names.ts";
import { isFileDamage } from "../../../native-free-engine/errors.ts";
import type { Engine, Pair } from "../../../native-free-engine/index.ts";
import {
  type HalfOpenRange,
  omitBlobValues,
  type TableLoss,
} from "../../../native-free-engine/online-repair.ts";
import {
  decodeIndexKey,
  decodeRecordKey,
  encodeIndexKey,
  encodeRecordKey,
  kindData,
  kindIndex,
  rangeOfKind,
  selfTarget,
} from "../encoding/keyspace.ts";
import { holdsHeader, holdsRecord } from "../encoding/record.ts";
import { scanBatches } from "../engine/scan-batches.ts";
import { complement, dataKeyAt, intersect, type SoleCopies } from "./sole-copies.ts";

interface LossSearch {
  readonly engine: Engine;
  readonly sole: SoleCopies;
  /** True if small records may have no header. */
  readonly lacksHeaders: boolean;
  /** Is called between batches, and rejects to cancel the search. */
  pause(): Promise<void>;
}

/** Disjoint from the others of its list. */
interface MergedRange {
  readonly gte: Uint8Array;
  lt: Uint8Array;
  readonly losses: Set<TableLoss>;
}

const dataRange = rangeOfKind(kindData);
const indexRange = rangeOfKind(kindIndex);
const entriesPerBatch = 4_096;
/** Tokens are collected in 4,096 slices, the most partitions that a ring has. That bounds the memory. */
const tokensPerSlice = 2 ** 20;

export function losesTokenEntries({ ranges }: TableLoss): boolean {
  return intersect(ranges, [dataRange]).length > 0;
}

export function losesKeyEntries({ ranges }: TableLoss): boolean {
  return intersect(ranges, [indexRange]).length > 0;
}

/** Returns the losses with token ranges that cover every lost record. */
export async function findLostRecords(
  search: LossSearch,
  losses: readonly TableLoss[],
): Promise<readonly TableLoss[]> {
  if (losses.some(losesKeyEntries)) return withTokensOfLostKeys(search, losses);
  const { sole } = search;
  // Other owners still have the tombstones of a range, so it is refilled even if it lost no value.
  const soleRanges = mergeRanges(losses, sole.ranges);
  const mayRebuild = soleRanges.length > 0 && sole.isIndexComplete && sole.listed.length === 0;
  if (!mayRebuild || (await mayLoseValue(search, soleRanges))) return losses;
  const others = complement(sole.ranges);
  return losses.map((loss) => ({ ...loss, ranges: intersect(loss.ranges, others) }));
}

async function withTokensOfLostKeys(
  search: LossSearch,
  losses: readonly TableLoss[],
): Promise<readonly TableLoss[]> {
  // A record in a blob file always has a header.
  const mayLackHeader = ({ file }: TableLoss): boolean =>
    !search.sole.isIndexComplete || (search.lacksHeaders && parseFileName(file).kind !== "blob");
  const searched = losses.filter((loss) => losesKeyEntries(loss) && !mayLackHeader(loss));
  const slices = searched.length > 0 ? await findSlices(search, searched) : undefined;
  return losses.map((loss) => {
    if (!losesKeyEntries(loss)) return loss;
    const added =
      slices === undefined || mayLackHeader(loss)
        ? [dataRange]
        : rangesOfSlices(slices.get(loss) ?? []);
    const { filter } = loss.ranges[0]!;
    return { ...loss, ranges: [...added.map((range) => ({ ...range, filter })), ...loss.ranges] };
  });
}

/** Returns the slices of the headers whose key entries each loss covers, in ascending order. */
async function findSlices(
  search: LossSearch,
  losses: readonly TableLoss[],
): Promise<Map<TableLoss, Set<number>> | undefined> {
  const lostRanges = mergeRanges(losses, [indexRange]);
  const slices = new Map<TableLoss, Set<number>>();
  try {
    for await (const pairs of entriesIn(search, dataRange)) {
      for (const [engineKey, entry] of pairs) {
        if (entry.length > 0 && !holdsHeader(entry)) continue;
        const key = decodeRecordKey(engineKey);
        const range = key && findRange(lostRanges, encodeIndexKey(key));
        if (key === undefined || range === undefined) continue;
        if (entry.length === 0 && !holdsHeader(await search.engine.get(engineKey))) continue;
        for (const loss of range.losses)
          slices
            .getOrInsertComputed(loss, () => new Set())
            .add(Math.floor(key.high / tokensPerSlice));
      }
    }
    return slices;
  } catch (error) {
    if (isFileDamage(error)) return undefined;
    throw error;
  }
}

/** Whether a key whose token entry is in `lostRanges` has a key entry without its record. */
async function mayLoseValue(
  search: LossSearch,
  lostRanges: readonly MergedRange[],
): Promise<boolean> {
  try {
    for await (const pairs of entriesIn(search, indexRange)) {
      for (const [indexKey, entry] of pairs) {
        if (holdsRecord(entry)) continue;
        if (!findRange(lostRanges, encodeRecordKey(decodeIndexKey(indexKey), selfTarget))) continue;
        // The scan has omitted a record that is in a blob file.
        if (!holdsRecord(await search.engine.get(indexKey))) return true;
      }
    }
    return false;
  } catch (error) {
    if (isFileDamage(error)) return true;
    throw error;
  }
}

async function* entriesIn(
  { engine, pause }: LossSearch,
  range: HalfOpenRange,
): AsyncGenerator<Pair[]> {
  for await (const pairs of scanBatches(omitBlobValues(engine.scan(range)), entriesPerBatch)) {
    yield pairs;
    await pause();
  }
}

function rangesOfSlices(ascending: Iterable<number>): HalfOpenRange[] {
  const runs: [first: number, end: number][] = [];
  for (const slice of ascending) {
    const last = runs.at(-1);
    if (last?.[1] === slice) last[1] += 1;
    else runs.push([slice, slice + 1]);
  }
  return runs.map(([first, end]) => ({
    gte: dataKeyAt(first * tokensPerSlice),
    lt: dataKeyAt(end * tokensPerSlice),
  }));
}

/** Returns the parts of the losses within `bounds`, in ascending order. */
function mergeRanges(
  losses: readonly TableLoss[],
  bounds: readonly HalfOpenRange[],
): MergedRange[] {
  const sorted = losses
    .flatMap((loss) => intersect(loss.ranges, bounds).map(({ gte, lt }) => ({ gte, lt, loss })))
    .sort((a, b) => compare(a.gte, b.gte));
  const merged: MergedRange[] = [];
  for (const { gte, lt, loss } of sorted) {
    const last = merged.at(-1);
    if (last === undefined || compare(gte, last.lt) >= 0)
      merged.push({ gte, lt, losses: new Set([loss]) });
    else {
      if (compare(lt, last.lt) > 0) last.lt = lt;
      last.losses.add(loss);
    }
  }
  return merged;
}

function findRange(ranges: readonly MergedRange[], key: Uint8Array): MergedRange | undefined {
  let [low, high] = [0, ranges.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (compare(ranges[middle]!.lt, key) > 0) high = middle;
    else low = middle + 1;
  }
  const range = ranges[low];
  return range !== undefined && compare(range.gte, key) <= 0 ? range : undefined;
}
