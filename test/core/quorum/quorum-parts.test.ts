/**
 * Tests coordinator components: placement, timer wheel, hedge budget, scan pages, expiry and
 * traces.
 */
import { describe, expect, test } from "vitest";
import { HedgeBudget } from "../../../src/core/base/hedge-budget.ts";
import type { NodeId } from "../../../src/core/base/ids.ts";
import { type Key, keyOf } from "../../../src/core/base/key.ts";
import { seededRandom } from "../../../src/core/base/random.ts";
import { matchesFilter } from "../../../src/core/base/scan-filter.ts";
import { TimerWheel } from "../../../src/core/coordinator/timer-wheel.ts";
import { compareKeys, mergePages } from "../../../src/core/pages/merge-pages.ts";
import {
  currentOwnersBit,
  liveFallbacksOf,
  pendingOwnersBit,
  placeWrite,
  readCandidatesOf,
  tallyOf,
} from "../../../src/core/requests/placement.ts";
import { Trace } from "../../../src/core/requests/trace.ts";
import { toFoundResult, withoutHidden } from "../../../src/core/requests/visible.ts";
import {
  applyWrite,
  merge,
  noVersions,
  type Versions,
} from "../../../src/core/versions/versions.ts";
import { sized } from "../../support/test-size.ts";
import { seed } from "../harness/network.ts";
import { stubLiveness } from "../harness/node-context.ts";
import { keyNamed, quorumRingOf } from "./quorum-cluster.ts";

const resolver = "siblings" as const;

function placementInput(spec: {
  self: NodeId;
  nodes: number;
  owners: readonly NodeId[];
  future?: readonly NodeId[];
  dead: readonly NodeId[];
  strict?: boolean;
}) {
  const { self, dead, strict = false } = spec;
  const liveness = stubLiveness((node) => !dead.includes(node));
  return { ring: quorumRingOf(spec, self), partition: 0, liveness, strict };
}

describe("placement", () => {
  test("every replica gets a write or a hint, and no node is contacted twice", () => {
    const random = seededRandom(seed);
    for (let round = 0; round < sized({ short: 300, long: 1_500 }); round++) {
      const nodes = 1 + random.below(8);
      const order = shuffled(nodes, random.below);
      const owners = order.slice(0, Math.min(3, nodes));
      const future = random.below(3) === 0 ? shuffled(nodes, random.below).slice(0, 3) : undefined;
      const self = 1 + random.below(nodes);
      const dead = order.filter((node) => node !== self && random.below(3) === 0);
      const strict = random.below(4) === 0;
      const topology = { self, nodes, owners, dead, strict };
      const given = placementInput(future === undefined ? topology : { ...topology, future });
      const label = `seed ${seed}, round ${round}: ${JSON.stringify({ ...topology, future })}`;
      const { writes, localHintTargets } = placeWrite(given);
      const [own, ...others] = writes;
      const asked = writes.map(({ node }) => node);
      expect(own?.node, label).toBe(self);
      expect(new Set(asked).size, label).toBe(asked.length);
      expect(
        others.filter(({ node }) => dead.includes(node)),
        label,
      ).toEqual([]);
      const hinted = [...localHintTargets, ...writes.flatMap(({ hintFor }) => hintFor)];
      const holders = new Set([...owners, ...(future ?? [])]);
      for (const holder of holders) {
        const isThere = writes.some(({ node, isReplica }) => node === holder && isReplica);
        expect(isThere || hinted.includes(holder), label).toBe(true);
      }
      if (strict)
        expect(
          others.every(({ isReplica }) => isReplica),
          label,
        ).toBe(true);
    }
  });

  test("w=1 is achievable with any one live node, also during a move", () => {
    for (const future of [undefined, [4, 5, 6], [1, 2, 4]]) {
      for (let self = 1; self <= 7; self++) {
        const dead = [1, 2, 3, 4, 5, 6, 7].filter((node) => node !== self);
        const topology = { self, nodes: 7, owners: [1, 2, 3], dead };
        const placement = placeWrite(
          placementInput(future === undefined ? topology : { ...topology, future }),
        );
        for (const set of [currentOwnersBit, pendingOwnersBit]) {
          const tally = tallyOf(placement, set, 1);
          expect(tally === undefined || tally.asked >= tally.need).toBe(true);
        }
      }
    }
  });

  test("a non-owner coordinator does not count towards the quorum while all owners are live", () => {
    const topology = { self: 4, nodes: 4, owners: [1, 2, 3], dead: [] };
    const { writes } = placeWrite(placementInput(topology));
    expect(writes[0]).toMatchObject({ node: 4, ownerSets: 0, hintFor: [1, 2, 3] });
    expect(writes.slice(1).map(({ ownerSets }) => ownerSets)).toEqual([
      currentOwnersBit,
      currentOwnersBit,
      currentOwnersBit,
    ]);
  });

  test("reads query the local node, then owners by latency, then fallback nodes clockwise", () => {
    const { ring } = placementInput({ self: 3, nodes: 6, owners: [1, 2, 3], dead: [] });
    const latencyOf = (node: NodeId): number => [0, 9, 5, 7, 1, 1, 1][node] ?? 1;
    const liveness = { ...stubLiveness((node) => node !== 1 && node !== 4), latencyMs: latencyOf };
    const readers = readCandidatesOf({ ring, partition: 0, liveness, strict: false });
    expect(readers).toEqual({ nodes: [3, 2, 5, 6], owners: 2, remoteOwners: 0, reachable: 3 });
    const strictly = readCandidatesOf({ ring, partition: 0, liveness, strict: true });
    expect(strictly).toEqual({ nodes: [3, 2], owners: 2, remoteOwners: 0, reachable: 2 });
  });

  test("reads compute fallback nodes lazily while all owners are live", () => {
    const { ring } = placementInput({ self: 3, nodes: 6, owners: [1, 2, 3], dead: [] });
    const liveness = stubLiveness((node) => node !== 4);
    const readers = readCandidatesOf({ ring, partition: 0, liveness, strict: false });
    expect(readers).toEqual({ nodes: [3, 1, 2], owners: 3, remoteOwners: 0, reachable: 3 });
    expect(liveFallbacksOf({ ring, partition: 0, liveness })).toEqual([5, 6]);
  });

  test("reads rotate among owners of similar latency, and query slower owners last", () => {
    const { ring } = placementInput({ self: 3, nodes: 5, owners: [1, 2, 3, 4], dead: [] });
    const readOrders = (latencies: readonly number[]): readonly (readonly NodeId[])[] => {
      const liveness = { ...stubLiveness(), latencyMs: (node) => latencies[node] ?? 1 };
      const of = { ring, partition: 0, liveness, strict: true };
      return [6, 7, 8].map((rotation) => readCandidatesOf({ ...of, rotation }).nodes);
    };
    const alike = [0, 3, 2, 0, 3, 1];
    expect(readOrders(alike)).toEqual([
      [3, 2, 1, 4],
      [3, 1, 4, 2],
      [3, 4, 2, 1],
    ]);
    // Node 1 has an overdue reply, and nodes 2 and 4 are unhealthy.
    expect(readOrders([0, 1_000, 1_001, 0, 1_002])).toEqual(Array(3).fill([3, 1, 2, 4]));
    const slower = [0, 2, 2, 0, 3.5, 1];
    expect(readOrders(slower)).toEqual([
      [3, 1, 2, 4],
      [3, 2, 1, 4],
      [3, 1, 2, 4],
    ]);
  });
});

describe("the timer wheel", () => {
  test("wakes each item once, not before its time, and at most a slot and a tick late", () => {
    const random = seededRandom(seed);
    const wheel = new TimerWheel<{ at: number; woken: number[] }>();
    const items: { at: number; woken: number[] }[] = [];
    let now = 5_000_000;
    wheel.advance(now, () => {});
    for (let step = 0; step < 2_000; step++) {
      const item = { at: now + random.below(1_500), woken: [] };
      items.push(item);
      wheel.add(item, item.at);
      now += random.below(20);
      wheel.advance(now, ({ woken }) => woken.push(now));
    }
    wheel.advance(now + 3_000, ({ woken }) => woken.push(now + 3_000));
    for (const { at, woken } of items) {
      expect(woken, `seed ${seed}`).toHaveLength(1);
      expect(woken[0] ?? 0).toBeGreaterThanOrEqual(at);
    }
    const late = items.filter(
      ({ at, woken }) => (woken[0] ?? 0) <= now && (woken[0] ?? 0) - at > 22,
    );
    expect(late).toEqual([]);
  });

  test("fires all timers after a long pause, including those beyond its range", () => {
    const wheel = new TimerWheel<string>();
    const woken: string[] = [];
    wheel.advance(1_000_000, () => {});
    wheel.add("far", 1_060_000);
    wheel.add("near", 1_000_100);
    wheel.advance(1_000_200, (item) => woken.push(item));
    expect(woken).toEqual(["near"]);
    wheel.advance(9_000_000, (item) => woken.push(item));
    expect(woken).toEqual(["near", "far"]);
  });
});

test("the hedge budget allows 1 hedge per 20 reads, with bursts of 16", () => {
  const hedges = new HedgeBudget(20);
  let taken = 0;
  for (let read = 0; read < 20_000; read++) {
    hedges.recordRead();
    if (hedges.tryAcquire()) taken += 1;
  }
  expect(taken).toBeLessThanOrEqual(1_001);
  expect(taken).toBeGreaterThanOrEqual(999);
  for (let read = 0; read < 10_000; read++) hedges.recordRead();
  let burst = 0;
  while (hedges.tryAcquire()) burst += 1;
  expect(burst).toBe(16);
});

describe("scan pages", () => {
  const keys = Array.from({ length: 40 }, (_, i) => keyNamed(`key${i}`)).sort(compareKeys);
  const spec = { order: compareKeys, limit: 100, now: 1_000, resolverOf: () => resolver };
  const only = (bucket: string, prefix = "") => ({
    ...spec,
    isWanted: (key: Key) => matchesFilter(key, { bucket, prefix: Buffer.from(prefix) }),
  });
  const name = ({ key }: { key: Key }) => new TextDecoder().decode(key.bytes);
  const listReply = (list: readonly Key[], isEnd: boolean, versions = versionsWith("v", 1)) => ({
    entries: list.map((key) => ({ key, versions })),
    isEnd,
  });

  test("end at the last key of the shortest incomplete list", () => {
    const page = mergePages([listReply(keys.slice(0, 10), false), listReply(keys, true)], spec);
    expect(page.entries.map(({ key }) => key)).toEqual(keys.slice(0, 10));
    expect(page.next).toBe(keys[9]);
    expect(mergePages([listReply(keys, true), listReply(keys, true)], spec).next).toBeUndefined();
  });

  test("end where a replica stopped, even if it sent no entry", () => {
    const page = mergePages(
      [{ ...listReply([], false), scannedTo: keys[4] }, listReply(keys, true)],
      spec,
    );
    expect([page.entries.length, page.next]).toEqual([5, keys[4]]);
  });

  test("stop at the limit and resume without gaps or duplicates", () => {
    const seen: string[] = [];
    let after: Key | undefined;
    do {
      const left = keys.filter((key) => after === undefined || compareKeys(key, after) > 0);
      const lists = [
        listReply(left.filter((_, i) => i % 2 === 0).slice(0, 9), left.length <= 18),
        listReply(left.slice(0, 9), left.length <= 9),
      ];
      const page = mergePages(lists, { ...spec, limit: 4 });
      seen.push(...page.entries.map(name));
      after = page.next;
    } while (after !== undefined);
    expect(seen).toEqual(keys.map((key) => name({ key })));
  });

  test("omit a copy that an older release stored without the U+FEFF of its bucket name", () => {
    const { bytes } = keyNamed("k1");
    const [marked, plain] = [keyOf("\ufefforders", bytes), keyOf("orders", bytes)];
    const stored = [marked, plain, { ...marked, bucket: "orders" }].sort(compareKeys);
    for (const key of [marked, plain]) {
      const page = mergePages([listReply(stored, true)], only(key.bucket));
      expect(page.entries.map((entry) => entry.key)).toEqual([key]);
    }
  });

  test("merge versions and omit deleted, expired and non-matching keys", () => {
    const [one, two, three] = [keyNamed("a1"), keyNamed("a2"), keyNamed("b1")];
    const other = keyOf("bucket", one.bytes);
    const first = versionsWith("v", 1);
    const sibling = versionsWith("x", 2);
    const dead = applyWrite(
      versionsWith("v", 1),
      versionsWith("v", 1),
      dotOf(1, 2),
      changeOf(undefined),
    ).versions;
    const old = versionsWith("v", 3, 999);
    const lists = [
      {
        entries: [one, other, three].map((key) => ({ key, versions: first })),
        isEnd: true,
      },
      {
        entries: [
          { key: one, versions: sibling },
          { key: two, versions: dead },
        ],
        isEnd: true,
      },
      { entries: [{ key: keyNamed("a3"), versions: old }], isEnd: true },
    ];
    for (const { entries } of lists) entries.sort((a, b) => compareKeys(a.key, b.key));
    const page = mergePages(lists, only("", "a"));
    expect(page.entries.map(name)).toEqual(["a1"]);
    expect(page.entries[0]?.versions).toEqual(merge(first, sibling));
  });
});

describe("expiry", () => {
  test("an expired value is hidden, and its context still covers it", () => {
    const versions = merge(versionsWith("old", 1, 500), versionsWith("new", 2, 1_500));
    const more = { fastest: 1, degraded: false, trace: undefined, resolver };
    const found = toFoundResult(versions, { now: 500, ...more });
    expect(found.values.map((value) => new TextDecoder().decode(value))).toEqual(["new"]);
    expect(found.written).toHaveLength(1);
    const next = applyWrite(versions, found.context, dotOf(3, 1), changeOf("next")).versions;
    expect(next.siblings).toHaveLength(1);
    expect(toFoundResult(versions, { now: 499, ...more }).values).toHaveLength(2);
    expect(toFoundResult(versions, { now: 2_000, ...more }).values).toEqual([]);
  });

  test("with lww, an expired newest value also hides older siblings", () => {
    const versions = merge(versionsWith("old", 1, 0), versionsWith("new", 2, 1_500));
    const shownAt = (now: number, by: "lww" | "union") =>
      withoutHidden(versions, { now, resolver: by }).siblings.length;
    expect([shownAt(1_499, "lww"), shownAt(1_499, "union")]).toEqual([2, 2]);
    expect([shownAt(1_500, "lww"), shownAt(1_500, "union")]).toEqual([0, 1]);
  });

  test("versions with expired siblings removed still supersede those siblings", () => {
    const versions = merge(versionsWith("old", 1, 500), versionsWith("new", 2, 1_500));
    const shown = withoutHidden(versions, { now: 600, resolver });
    expect(shown.siblings).toHaveLength(1);
    expect(merge(versions, shown).siblings).toEqual(shown.siblings);
    expect(withoutHidden(versions, { now: 1, resolver })).toBe(versions);
  });
});

test("a trace merges another node's events and ignores malformed ones", () => {
  const trace = new Trace(100);
  trace.add(105.123, 1, "b");
  trace.append('[{"atMs":1,"node":2,"what":"a"},{"atMs":"x"},7]', 101);
  trace.append("no json", 101);
  trace.append(undefined, 101);
  expect(JSON.parse(trace.text())).toEqual([
    { atMs: 2, node: 2, what: "a" },
    { atMs: 5.12, node: 1, what: "b" },
  ]);
});

function shuffled(count: number, below: (bound: number) => number): NodeId[] {
  const left = Array.from({ length: count }, (_, i) => i + 1);
  return Array.from({ length: count }, () => left.splice(below(left.length), 1)[0] ?? 0);
}

function dotOf(node: number, counter: number) {
  return { actor: node.toString(16).padStart(16, "0"), counter };
}

let nonce = 0;
function changeOf(value: string | undefined, expiresAt = 0) {
  nonce += 1;
  const operation = { at: 1, nonce, retried: false };
  const bytes = value === undefined ? undefined : new TextEncoder().encode(value);
  return { operation, time: 1, expiresAt, value: bytes };
}

function versionsWith(value: string, node: number, expiresAt = 0): Versions {
  return applyWrite(noVersions, noVersions, dotOf(node, 1), changeOf(value, expiresAt)).versions;
}
