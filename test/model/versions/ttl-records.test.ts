import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { mayLeaveIndex } from "../../../src/core/pages/unindexed-deletes.ts";
import { viewOf } from "../../../src/core/requests/visible.ts";
import { keyOf } from "../../../src/model/base/key.ts";
import { digestOf } from "../../../src/model/versions/digest.ts";
import { applyWatermark } from "../../../src/model/versions/gc-watermark.ts";
import { mergeLww } from "../../../src/model/versions/lww-merge.ts";
import { ttlRecordReadFrom } from "../../../src/model/versions/ttl-records.ts";
import { isTombstone, merge, noVersions } from "../../../src/model/versions/versions.ts";
import { BucketCounts } from "../../../src/store/state/bucket-counts.ts";
import { replicasOf, synchronize } from "../../core/harness/key-replica.ts";
import { dotOf } from "../../core/harness/versions.ts";

const { epoch } = replicasOf(0);
const key = keyOf("b", Buffer.from("k"));

function twoSides(prepare) {
  const { replicas, clock } = replicasOf(2);
  prepare(replicas[0]);
  synchronize(replicas);
  return { a: replicas[0], b: replicas[1], clock, heal: () => synchronize(replicas) };
}

const setFor = (ttlMs) => (replica) => replica.write("old", "overwrite", ttlMs);

/** Runs a GC round that covers every write, and whose cutoff is the replica's time. */
function collected({ versions, clock }) {
  const events = new Map([1, 2, 3].map((id) => [dotOf(id, 1).actor, 1_000]));
  return applyWatermark(versions, { round: 1, events, expiredBefore: epoch + clock.now });
}

describe.each([
  ["an update", (ttlMs) => setFor(ttlMs), (replica) => replica.update("new"), "new"],
  [
    "an update of a counter",
    (ttlMs) => (replica) => replica.increment(1, { ttlMs }),
    (replica) => replica.update("new"),
    "new",
  ],
  [
    "a patch of every field",
    (ttlMs) => (replica) => replica.patch({ a: 1 }, { ttlMs }),
    (replica) => replica.patch({ a: 2 }),
    '{"a":2}',
  ],
])("an expire beside %s", (_name, prepareFor, write, text) => {
  test.each([
    [0, 5_000],
    [60_000, 5_000],
    [1_000, 5_000],
    [1_000, 0],
  ])("changes a TTL of %i ms to %i ms, also after GC", (before, after) => {
    const { a, b, clock, heal } = twoSides(prepareFor(before));
    a.expire(after);
    write(b);
    heal();
    clock.now = 4_000;
    b.versions = collected(b);
    expect([a.texts, b.texts]).toEqual([[text], [text]]);
    clock.now = 6_000;
    const left = after === 0 ? [text] : [];
    expect([a.texts, b.texts]).toEqual([left, left]);
    expect(collected(a) === noVersions).toBe(after !== 0);
  });
});

test("a patch that only removes a field keeps its TTL beside a patch of the other fields", () => {
  const { a, b, clock, heal } = twoSides((one) => one.patch({ a: 1, b: 1 }, { ttlMs: 1_000 }));
  a.patch({ b: null }, { ttlMs: 5_000 });
  b.patch({ a: 2 });
  heal();
  clock.now = 4_000;
  expect(a.object).toEqual({ a: 2 });
  clock.now = 6_000;
  expect(a.object).toBeUndefined();
});

test("an expire applies to an update that arrives after a later update has read the record", () => {
  const { a, clock } = twoSides(setFor(1_000));
  const finish = a.startUpdate("slow");
  a.expire(0);
  a.update("fast");
  finish();
  clock.now = 2_000;
  expect(a.texts).toEqual(["fast", "slow"]);
});

describe.each([
  ["has only the old value", (lagging, _a, old) => (lagging.versions = old)],
  ["has nothing", () => {}],
  [
    "has the record, but a delete in place of the value",
    (lagging, a, old) => {
      lagging.versions = old;
      lagging.write(undefined);
      lagging.receive(a);
    },
  ],
])("if an update has read the record, and its coordinator %s,", (_name, prepare) => {
  test.each([
    [1_000, 0, ["slow", "fast"]],
    [0, 1_000, []],
  ])(
    "a change of the TTL from %i ms to %i ms applies to a slower update",
    (before, after, left) => {
      const { replicas, clock } = replicasOf(2);
      const [a, lagging] = replicas;
      setFor(before)(a);
      const old = a.versions;
      const finishSlow = a.startUpdate("slow");
      a.expire(after);
      prepare(lagging, a, old);
      a.startUpdate("fast")(lagging);
      synchronize(replicas);
      finishSlow();
      clock.now = 2_000;
      expect(a.texts).toEqual(left);
    },
  );
});

test("a read returns no record after a set has given the key another TTL", () => {
  const { a, b, heal } = twoSides(setFor(1_000));
  const recordOf = ({ versions, view }) => ttlRecordReadFrom(versions.siblings, view.visible);
  a.expire(0);
  expect(recordOf(a)).toMatchObject({ expiresAt: 0 });
  b.write("set", "overwrite", 5_000);
  heal();
  expect(recordOf(a)).toBeUndefined();
});

test("a sliding TTL applies to an update whose own TTL ended during the partition", () => {
  const { a, b, clock, heal } = twoSides(setFor(1_000));
  b.update("new");
  for (; clock.now < 5_000; clock.now += 500) a.expire(1_000);
  heal();
  expect(b.texts).toEqual(["new"]);
});

test("repeated expire calls store one record, and do not undo a concurrent delete", () => {
  const { a, b, heal } = twoSides(setFor(1_000));
  a.expire(0);
  const { length } = a.record;
  for (let i = 0; i < 50; i++) a.expire(0);
  // From the second call on, the record also stores the time of the first.
  expect(a.record.length).toBe(length + 1);
  b.write(undefined);
  heal();
  expect(a.texts).toEqual([]);
  expect(isTombstone(a.versions)).toBe(true);
  expect(mayLeaveIndex(key, a.versions)).toBe(true);
  expect(collected(a)).toBe(noVersions);
});

test("a record beside a delete does not apply to a value that is created after reading it", () => {
  const { a, b, clock, heal } = twoSides(setFor(0));
  a.expire(1_000);
  b.write(undefined);
  heal();
  a.update("created");
  b.patch({ a: 1 });
  clock.now = 2_000;
  expect([a.texts, b.texts]).toEqual([["created"], ['{"a":1}']]);
});

test.each(["siblings", "lww"])("a concurrent set keeps its own TTL (%s)", (resolver) => {
  const { a, b, clock, heal } = twoSides(setFor(0));
  b.write("set", "overwrite");
  a.expire(1_000);
  heal();
  clock.now = 2_000;
  const { values } = viewOf(a.versions.siblings, { now: epoch + clock.now, resolver });
  expect(values).toMatchObject([{ expiresAt: 0 }]);
  expect(collected(a).siblings).toHaveLength(1);
});

test("an expire does not bring back the fields of an earlier lifetime", () => {
  const { a, clock } = twoSides((one) => one.patch({ old: 1 }, { initialTtlMs: 1_000 }));
  clock.now = 2_000;
  a.patch({ a: 1 });
  a.expire(0);
  a.expire(0);
  expect(a.object).toEqual({ a: 1 });
});

test("under last-write-wins, a delete beside a record still removes an earlier value", () => {
  const { replicas, clock } = replicasOf(3);
  const [a, b, late] = replicas;
  for (const replica of replicas) replica.keepTimes = true;
  late.write("late");
  a.write("old");
  b.receive(a);
  a.expire(0);
  b.write(undefined);
  a.receive(b);
  expect(isTombstone(mergeLww(a.versions, late.versions, epoch + clock.now))).toBe(true);
});

test("the key counts use the expiry time that a record gives, and omit a record without a value", () => {
  const countAfter = (write) => {
    const { a, b, heal } = twoSides(setFor(1_000));
    a.expire(0);
    write(b);
    heal();
    const counts = new BucketCounts();
    counts.recordChange(0, key, undefined, a.versions);
    return counts.exactCountOf("b", false);
  };
  expect(countAfter((replica) => replica.update("new"))).toBe(1);
  expect(countAfter((replica) => replica.write(undefined))).toBe(0);
});

describe("after any calls on three replicas", () => {
  const ttl = fc.constantFrom(0, 300, 5_000);
  const calls = {
    expire: (replica, ttlMs) => replica.expire(ttlMs),
    update: (replica) => replica.update(`{"u":${replica.clock.now}}`),
    set: (replica, ttlMs) => replica.write(`{"s":${replica.clock.now}}`, "overwrite", ttlMs),
    delete: (replica) => replica.write(undefined),
    patch: (replica) => replica.patch({ a: replica.clock.now }),
    remove: (replica, ttlMs) => replica.patch({ a: null }, { ttlMs }),
    wait: (replica, ms) => (replica.clock.now += ms),
    receive: (replica, _, other) => replica.receive(other),
  };
  const names = [...Object.keys(calls), "expire", "update", "receive", "receive"];
  const steps = fc.array(fc.tuple(fc.constantFrom(...names), fc.nat(2), ttl, fc.nat(2)), {
    maxLength: 25,
    size: "max",
  });
  const check = async (assertion) =>
    await fc.assert(
      fc.property(steps, (all) => {
        const { replicas } = replicasOf(3);
        for (const [name, at, ms, other] of all) calls[name](replicas[at], ms, replicas[other]);
        assertion(replicas);
      }),
      { numRuns: 200 },
    );

  test("the merge is commutative, associative and idempotent", () =>
    check((replicas) => {
      const [a, b, c] = replicas.map(({ versions }) => versions);
      const all = merge(merge(a, b), c);
      for (const other of [merge(a, merge(b, c)), merge(c, merge(b, a)), merge(all, b)])
        expect(digestOf(other)).toEqual(digestOf(all));
    }));

  test("neither GC nor an expire changes which values a read returns", () =>
    check((replicas) => {
      synchronize(replicas);
      const [a, b] = replicas;
      // The calls below advance the clock, which must not reach an expiry time.
      if (a.view.values.some(({ expiresAt }) => expiresAt === epoch + a.clock.now + 1)) return;
      const { texts } = a;
      b.versions = collected(b);
      a.expire(0);
      expect([a.texts, b.texts]).toEqual([texts, texts]);
    }));
});
