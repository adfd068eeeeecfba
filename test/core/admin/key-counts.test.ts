/** Key counts when some partitions have no replica that reports a count. */
import { expect, test } from "vitest";
import { combineBucketSizes, countClusterKeys } from "../../../src/core/admin/key-counts.ts";
import type { RingState } from "../../../src/core/ring/ring-state.ts";

const ring = { owners: [[1], [2]] } as unknown as RingState;
const unknown = { keys: null, bytes: null };

test.each([
  [10, unknown],
  [5_000, { keys: 10_000, bytes: 20_000 }],
])("a count of %i keys in half of the partitions gives %j", (keys, expected) => {
  const size = { keys, bytes: 2 * keys };
  const keyCounts = { total: size, replicas: [[0, size.keys, size.bytes, true] as const] };
  // Node 2 runs a release that reports no counts.
  const reports = new Map([
    [1, { keyCounts }],
    [2, {}],
  ]);
  expect(countClusterKeys(ring, reports)).toEqual(expected);
  const sizeOf = combineBucketSizes(ring, [{ partitions: 1, buckets: [{ name: "a", ...size }] }]);
  expect([sizeOf("a"), sizeOf("unseen")]).toEqual([expected, unknown]);
});

test("a replica on a full disk is counted only if no other owner has a current one", () => {
  const shared = { owners: [[1, 2]] } as unknown as RingState;
  const reportOf = (keys: number, diskFull: boolean) => ({
    diskFull,
    keyCounts: { total: { keys, bytes: keys }, replicas: [[0, keys, keys, true] as const] },
  });
  const reports = new Map([[1, reportOf(10, true)]]);
  expect(countClusterKeys(shared, reports).keys).toBe(10);
  expect(countClusterKeys(shared, reports.set(2, reportOf(30, false))).keys).toBe(30);
});
