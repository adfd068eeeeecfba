/**
 * The `damage` metadata record: a JSON list of the quarantined files whose keys have not been
 * refilled. It is synced before a quarantine takes effect, so a restart resumes the rebuild.
 */
import type { Engine } from "../../../native-free-engine/index.ts";
import type {
  HalfOpenRange,
  LostKeys,
  TableDamage,
  TableLoss,
  TableRepair,
} from "../../../native-free-engine/online-repair.ts";
import { replicaStateRecordName } from "../../core/rebalance/replica-state.ts";
import {
  decodeReplicaState,
  encodeReplicaState,
} from "../../core/rebalance/replica-state-record.ts";
import type { Partition } from "../../model/base/ids.ts";
import { kindData, metaKey } from "../encoding/keyspace.ts";
import { dataKeyAt } from "./sole-copies.ts";

/** An inclusive range of the upper 32 bits of key tokens. */
type TokenRange = readonly [first: number, last: number];

export interface DamageEntry extends TableDamage {
  /** Tokens are stored instead of partitions, because a quarantine may precede reading the ring. */
  readonly tokens: readonly TokenRange[];
  /** True if every record that was lost with the file still has a key entry or a header. */
  readonly isIndexed?: boolean;
}

const recordKey = metaKey("damage");
const writeOptions = { sync: true, useReservedSpace: true };
const tokenCount = 2 ** 32;
/** Token ranges that one quarantine records, or one per file if it has more files. */
const rangesMax = 1024;

export function loadDamageLog(repair: TableRepair): readonly DamageEntry[] {
  const bytes = repair.readMetadata(recordKey);
  return bytes === undefined ? [] : (JSON.parse(Buffer.from(bytes).toString()) as DamageEntry[]);
}

export function saveDamageLog(engine: Engine, entries: readonly DamageEntry[]): Promise<void> {
  return engine.put(recordKey, JSON.stringify(entries), writeOptions);
}

export function toDamageEntries(losses: readonly (TableLoss | LostKeys)[]): DamageEntry[] {
  const countMax = Math.max(1, Math.floor(rangesMax / losses.length));
  return losses.map(({ file, problem, ranges }) => {
    const tokens = coalesce(ranges.flatMap(toTokenRanges), countMax);
    return { file, problem, tokens };
  });
}

export function affectedPartitions(entries: readonly DamageEntry[], count: number): Partition[] {
  const width = tokenCount / count;
  const affected = new Set<Partition>();
  for (const [first, last] of entries.flatMap(({ tokens }) => tokens)) {
    for (let partition = Math.floor(first / width); partition * width <= last; partition++)
      affected.add(partition);
  }
  return [...affected];
}

/**
 * Adds an entry for the whole of each affected partition whose saved replica state is incomplete. Such
 * a replica may lack any key, and its key index does not list the keys that it has yet to receive.
 */
export function coverIncompleteReplicas(
  entries: readonly DamageEntry[],
  repair: TableRepair,
  count: number,
): readonly DamageEntry[] {
  const state = decodeReplicaState(repair.readMetadata(metaKey(replicaStateRecordName)), count);
  const width = tokenCount / count;
  const tokens = affectedPartitions(entries, count)
    .filter((partition) => state?.complete[partition] !== 1)
    .map((partition): TokenRange => [partition * width, (partition + 1) * width - 1]);
  const cause = entries.find((entry) => entry.tokens.length > 0);
  if (cause === undefined || tokens.length === 0) return entries;
  return [...entries, { ...cause, tokens, isIndexed: false }];
}

/** Removes the tokens of the `removed` partitions from the entry. */
export function withoutPartitions(
  entry: DamageEntry,
  removed: Iterable<Partition>,
  count: number,
): DamageEntry {
  const width = tokenCount / count;
  let { tokens } = entry;
  for (const partition of removed) {
    tokens = tokens
      .flatMap(([first, last]): TokenRange[] => [
        [first, Math.min(last, partition * width - 1)],
        [Math.max(first, (partition + 1) * width), last],
      ])
      .filter(([first, last]) => first <= last);
  }
  return { ...entry, tokens };
}

/** Returns the data keys that the entry's tokens cover. */
export function toTableLoss({ file, problem, tokens }: DamageEntry): TableLoss {
  const ranges = tokens.map(([first, last]) => {
    return { gte: dataKeyAt(first), lt: dataKeyAt(last + 1), filter: undefined };
  });
  return { file, problem, ranges };
}

/** Marks the affected partitions as rebuilding in the saved replica state. */
export async function markRebuilding(
  engine: Engine,
  entries: readonly DamageEntry[],
  count: number,
): Promise<void> {
  if (entries.length === 0) return;
  const key = metaKey(replicaStateRecordName);
  const state = decodeReplicaState(await engine.get(key), count);
  if (state === undefined) return;
  for (const partition of affectedPartitions(entries, count)) state.complete[partition] = 0;
  await engine.put(key, encodeReplicaState(state.epoch, state.complete), writeOptions);
}

/**
 * Joins the closest ranges until at most `countMax` remain, because each of thousands of blob files
 * can lose thousands of scattered keys. An intact partition in a closed gap is rebuilt too.
 */
function coalesce(ranges: readonly TokenRange[], countMax: number): readonly TokenRange[] {
  let remaining = ranges.toSorted((a, b) => a[0] - b[0]);
  for (let gapMax = 1 << 16; remaining.length > countMax; gapMax *= 2) {
    const joined: [number, number][] = [];
    for (const [first, last] of remaining) {
      const previous = joined.at(-1);
      if (previous && first - previous[1] <= gapMax) previous[1] = Math.max(previous[1], last);
      else joined.push([first, last]);
    }
    remaining = joined;
  }
  return remaining;
}

/** Returns no range for lost hints: anti-entropy delivers those writes from the other owners. */
function toTokenRanges({ gte, lt }: HalfOpenRange): TokenRange[] {
  if (gte[0]! > kindData || lt[0]! < kindData) return [];
  const tokenOf = (key: Uint8Array, otherwise: number): number =>
    key[0] === kindData && key.length >= 5 ? Buffer.from(key).readUInt32BE(1) : otherwise;
  // A bound of only 5 bytes precedes every key with its token.
  return [
    [tokenOf(gte, 0), tokenOf(lt, tokenCount - 1) - Number(lt[0] === kindData && lt.length === 5)],
  ];
}
