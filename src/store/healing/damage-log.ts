/**
 * The `damage` metadata record: a JSON list of the quarantined files whose keys have not been
 * refilled. It is synced before a quarantine takes effect, so a restart resumes the rebuild.
 */
import type { Engine } from "../../../native-free-engine/index.ts";
import type {
  LostRange,
  TableDamage,
  TableLoss,
  TableRepair,
} from "../../../native-free-engine/online-repair.ts";
import type { Partition } from "../../core/base/ids.ts";
import { replicaStateRecordName } from "../../core/rebalance/replica-state.ts";
import {
  decodeReplicaState,
  encodeReplicaState,
} from "../../core/rebalance/replica-state-record.ts";
import { partitionsMax } from "../../core/ring/check-ring.ts";
import { kindData, metaKey } from "../keyspace.ts";

/** An inclusive range of the upper 32 bits of key tokens. */
type TokenRange = readonly [first: number, last: number];

export interface DamageEntry extends TableDamage {
  /** Tokens are stored instead of partitions, because a quarantine may precede reading the ring. */
  readonly tokens: readonly TokenRange[];
  /** True if an affected partition had no other replica. */
  readonly isLost: boolean;
}

const recordKey = metaKey("damage");
const writeOptions = { sync: true, useReservedSpace: true };
const tokenCount = 2 ** 32;
/** The width of the smallest partition that a ring can have. */
const tokenStep = tokenCount / partitionsMax;

export function loadDamageLog(repair: TableRepair): readonly DamageEntry[] {
  const bytes = repair.readMetadata(recordKey);
  return bytes === undefined ? [] : (JSON.parse(Buffer.from(bytes).toString()) as DamageEntry[]);
}

export function saveDamageLog(engine: Engine, entries: readonly DamageEntry[]): Promise<void> {
  return engine.put(recordKey, JSON.stringify(entries), writeOptions);
}

export function toDamageEntry({ file, problem, ranges }: TableLoss): DamageEntry {
  return { file, problem, tokens: coalesce(ranges.flatMap(toTokenRanges)), isLost: false };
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
 * Joins the ranges that no ring can put an unaffected partition between. This limits the size of an
 * entry, because a blob file can lose thousands of scattered keys.
 */
function coalesce(ranges: readonly TokenRange[]): TokenRange[] {
  const joined: [number, number][] = [];
  for (const [first, last] of ranges.toSorted((a, b) => a[0] - b[0])) {
    const previous = joined.at(-1);
    if (previous && Math.floor(first / tokenStep) <= Math.floor(previous[1] / tokenStep) + 1)
      previous[1] = Math.max(previous[1], last);
    else joined.push([first, last]);
  }
  return joined;
}

/** Returns no range for lost hints: anti-entropy delivers those writes from the other owners. */
function toTokenRanges({ gte, lt }: LostRange): TokenRange[] {
  if (gte[0]! > kindData || lt[0]! < kindData) return [];
  const tokenOf = (key: Uint8Array, otherwise: number): number =>
    key[0] === kindData ? Buffer.from(key).readUInt32BE(1) : otherwise;
  return [[tokenOf(gte, 0), tokenOf(lt, tokenCount - 1)]];
}
