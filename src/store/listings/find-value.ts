/** Finds out whether a bucket has an unexpired value, before it becomes consistent. */
import type { StoreWorkOf } from "../../core/events.ts";
import { partitionOf } from "../../model/base/key.ts";
import { keyRangeOf } from "../../model/base/key-range.ts";
import { withoutLock } from "../../model/versions/locks.ts";
import { holdsValue } from "../../model/versions/sibling.ts";
import { timedValuesOf } from "../../model/versions/ttl-records.ts";
import { type Entry, isExpired } from "../../model/versions/versions.ts";
import {
  decodeIndexKey,
  decodeRecordKey,
  type EngineKeyRange,
  kindData,
  kindHint,
  kindIndex,
  rangeOfIndex,
  rangeOfKind,
} from "../encoding/keyspace.ts";
import { findAnyRecord } from "../engine/read-record.ts";
import { scanRangesInBatches } from "../engine/scan-batches.ts";
import type { StoreContext } from "../store-context.ts";

type Query = StoreWorkOf<"find-value">;

const keysPerBatch = 256;

export async function hasValue(context: StoreContext, query: Query): Promise<boolean> {
  for await (const { versions } of recordsOf(context, query)) {
    const siblings = timedValuesOf(withoutLock(versions).siblings);
    if (siblings.some((one) => holdsValue(one) && !isExpired(one, query.now))) return true;
  }
  return false;
}

/**
 * Scans all hints, or the bucket's key entries. While the index is not complete, also scans all token entries,
 * and so may yield a record twice.
 */
export async function* recordsOf(
  { engine, index, partitions, decode }: StoreContext,
  query: Pick<Query, "bucket" | "place" | "partitions">,
): AsyncGenerator<Entry> {
  const { bucket, place } = query;
  const held = new Set(query.partitions);
  const ranges = [place === "data" ? rangeOfIndex(bucket, keyRangeOf({})) : rangeOfKind(kindHint)];
  if (place === "data" && index.state !== "complete") ranges.push(rangeOfKind(kindData));
  const open = (range: EngineKeyRange) => engine.scan({ ...range, values: false });
  for await (const pairs of scanRangesInBatches(ranges, open, keysPerBatch)) {
    for (const [bytes] of pairs) {
      const key = bytes[0] === kindIndex ? decodeIndexKey(bytes) : decodeRecordKey(bytes);
      if (key?.bucket !== bucket) continue;
      // A former owner's copy may have values that were deleted since.
      if (place === "data" && !held.has(partitionOf(key, partitions))) continue;
      const record = await (place === "data" ? findAnyRecord(engine, key) : engine.get(bytes));
      if (record !== undefined) yield { key, versions: decode(record) };
    }
  }
}
