/** Checks that the counts that a store reports without reading records match its records. */

import type { StoreOutcome, StoreWorkOf } from "../../../src/core/events.ts";
import { listedRecordOf } from "../../../src/core/pages/listed-record.ts";
import type { NodeId } from "../../../src/model/base/ids.ts";
import { keyRangeOf } from "../../../src/model/base/key-range.ts";
import { pageKeysMax } from "../../../src/model/base/limits.ts";
import type { SimCluster } from "../harness/cluster.ts";

/** Treats each bucket as one of either kind. Every store keeps the counts of both kinds. */
export async function checkLiveKeys(cluster: SimCluster, id: NodeId): Promise<string[]> {
  const buckets = ["", ...cluster.ring.buckets.map(({ name }) => name)];
  let reasons: string[] | undefined;
  const checkAll = async (): Promise<void> => {
    const found: string[] = [];
    for (const bucket of buckets) {
      for (const isConsistent of [true, false])
        found.push(...(await checkBucket(cluster, id, bucket, isConsistent)));
      found.push(...(await checkCountWithTtls(cluster, id, bucket)));
    }
    reasons = found;
  };
  checkAll().catch((error: unknown) => {
    reasons = [`${error}`];
  });
  await cluster.runUntil(() => reasons !== undefined, 10_000);
  return reasons ?? [`node ${id} does not list its keys`];
}

async function checkBucket(
  cluster: SimCluster,
  id: NodeId,
  bucket: string,
  isConsistent: boolean,
): Promise<string[]> {
  const range = keyRangeOf({});
  const query = { bucket, range, reverse: false, keysOnly: true, limit: pageKeysMax };
  const work = {
    kind: "range",
    query,
    partitions: [...cluster.ring.owners.keys()],
    bytes: 1 << 30,
  } as const;
  const read = (liveKeys?: StoreWorkOf<"range">["liveKeys"]) =>
    new Promise<StoreOutcome>((done) => cluster.storeOf(id).run({ ...work, liveKeys }, done));
  const [count, records] = await Promise.all([
    read({ isConsistent, countMax: Number.MAX_SAFE_INTEGER }),
    read(),
  ]);
  if (records.kind !== "entries" || !records.isEnd) return [];
  const rule = { now: cluster.clockOf(id).wall(), resolver: "siblings", isConsistent } as const;
  const listed = records.entries.filter(
    ({ versions }) => listedRecordOf(versions, rule).view.values.length > 0,
  );
  const subject = `node ${id} has ${listed.length} keys in bucket "${bucket}"`;
  if (count.kind === "live-keys" && count.count !== listed.length)
    return [`${subject}, but counts ${count.count}`];
  return [];
}

/** Compares a sole member's count from memory, which includes keys with a TTL, with a view of the same instant. */
async function checkCountWithTtls(
  cluster: SimCluster,
  id: NodeId,
  bucket: string,
): Promise<string[]> {
  const [{ reads }, range] = [cluster.storeOf(id), keyRangeOf({})];
  const counted = reads.countFromMemory(bucket, range);
  const view = counted && reads.pin(bucket);
  if (view === undefined) return [];
  try {
    const listing = view.list({ range, reverse: false, keysOnly: true });
    while (!listing.isDone) await listing.read(pageKeysMax, undefined);
    const count = await counted;
    if (count === undefined || count === listing.keyCount) return [];
    return [
      `node ${id} has ${listing.keyCount} consistent keys in "${bucket}", but counts ${count}`,
    ];
  } finally {
    view.close();
  }
}
