/** Hints reach their target and are deleted only after the target has stored them durably. */

import { describe, expect, test } from "vitest";
import { toMapKey } from "../../../src/core/base/key.ts";
import { seededRandom } from "../../../src/core/base/random.ts";
import type { StoreOutcome } from "../../../src/core/events.ts";
import { HintedHandoff } from "../../../src/core/hinted-handoff/handoff.ts";
import type { Message } from "../../../src/core/messages.ts";
import { Ring } from "../../../src/core/ring/ring.ts";
import { type Entry, isEqual } from "../../../src/core/versions/versions.ts";
import { stubContext } from "../../support/node-context.ts";
import { keysIn, memberOf, ReplicaCluster } from "../../support/replica-cluster.ts";

const seed = Number(process.env["SEED"] ?? 1);

/** Writes keys on node 3 and stores hints for node 2 on fallback node 4. */
function storeHints(town: ReplicaCluster, count: number, value = "kept"): readonly Entry[] {
  return keysIn(1, 4, count).map((key) => {
    const entry = town.put(3, key, value, [3]);
    town.store(4).storeHint(2, entry);
    return entry;
  });
}

/** Creates four nodes. Nodes 2 and 3 own partition 1. */
function createCluster(
  more: { readonly loss?: number; readonly repeat?: number } = {},
): ReplicaCluster {
  return new ReplicaCluster({ seed, nodes: 4, n: 2, partitions: 4, ...more });
}

function hasEntries(town: ReplicaCluster, node: number, entries: readonly Entry[]): boolean {
  return entries.every(({ key, versions }) => isEqual(town.store(node).versionsOf(key), versions));
}

function hintCount(town: ReplicaCluster, holder: number, target: number): number {
  return town.store(holder).hints.get(target)?.size ?? 0;
}

function batches(town: ReplicaCluster, from: number, to: number) {
  return town.sent.filter((each) => each.from === from && each.to === to && isHints(each));
}

function isHints({ message }: { message: { kind: string } }): boolean {
  return message.kind === "hints";
}

describe("hints", () => {
  test("wait while their target is down, and reach it when it is back", () => {
    const town = createCluster();
    town.start(1, 3, 4);
    const entries = storeHints(town, 300);
    town.run(10_000);
    expect(batches(town, 4, 2)).toEqual([]);
    expect(town.services(4).handoff.pending()).toBe(300);
    town.start(2);
    town.run(2_600, () => hasEntries(town, 2, entries));
    expect(hasEntries(town, 2, entries)).toBe(true);
    town.run(1_000);
    expect(hintCount(town, 4, 2)).toBe(0);
    expect(town.services(4).handoff.pending()).toBe(0);
  });

  test("kept before a restart are delivered by the next process", () => {
    const town = createCluster();
    const entries = storeHints(town, 20);
    town.start();
    town.run(3_000);
    expect(hasEntries(town, 2, entries)).toBe(true);
    expect(hintCount(town, 4, 2)).toBe(0);
  });

  test("travel in batches of bounded size, one at a time", () => {
    const town = createCluster();
    const entries = storeHints(town, 300, "x".repeat(3_000));
    town.start();
    town.run(6_000);
    expect(hasEntries(town, 2, entries)).toBe(true);
    const sent = batches(town, 4, 2);
    expect(sent.length).toBeGreaterThan(10);
    expect(Math.max(...sent.map(({ bytes }) => bytes))).toBeLessThan(75_000);
  });

  test("are delivered despite message loss and duplication", () => {
    const town = createCluster({ loss: 30, repeat: 30 });
    const entries = storeHints(town, 300, "x".repeat(3_000));
    town.start();
    town.run(600_000, () => hintCount(town, 4, 2) === 0);
    expect(hintCount(town, 4, 2), `seed ${seed}`).toBe(0);
    expect(hasEntries(town, 2, entries), `seed ${seed}`).toBe(true);
  });

  test("stay while the target cannot make them durable", () => {
    const town = createCluster();
    const entries = storeHints(town, 20);
    town.store(2).failing.add("merge");
    town.start();
    town.run(60_000);
    expect(hintCount(town, 4, 2)).toBe(20);
    expect(batches(town, 4, 2).length).toBeGreaterThan(2);
    expect(batches(town, 4, 2).length).toBeLessThan(15);
    town.store(2).failing.clear();
    town.run(40_000);
    expect(hintCount(town, 4, 2)).toBe(0);
    expect(hasEntries(town, 2, entries)).toBe(true);
  });

  test("are delivered again if they change during delivery", () => {
    const town = createCluster();
    const [entry] = storeHints(town, 1);
    town.start();
    town.run(5_000, () => batches(town, 4, 2).length > 0);
    const newer = town.put(3, entry!.key, "newer", [3]);
    town.store(4).storeHint(2, newer);
    town.run(5_000);
    expect(batches(town, 4, 2)).toHaveLength(2);
    expect(hasEntries(town, 2, [newer])).toBe(true);
    expect(hintCount(town, 4, 2)).toBe(0);
  });

  test("for a node that left go to the current owners", () => {
    const town = createCluster();
    town.start(1, 3, 4);
    const entries = storeHints(town, 50);
    town.run(2_000);
    town.change((state) => ({
      members: state.members.map((one) => (one.id === 2 ? { ...one, state: "left" } : one)),
      owners: state.owners.map((owners) => owners.map((id) => (id === 2 ? 1 : id))),
    }));
    town.run(6_000, () => hasEntries(town, 1, entries));
    expect(hasEntries(town, 1, entries)).toBe(true);
    town.run(6_000);
    for (const target of [1, 2, 3]) expect(hintCount(town, 4, target)).toBe(0);
  });

  test("for a replaced node go to its replacement", () => {
    const town = createCluster();
    town.start(1, 3, 4);
    const entries = storeHints(town, 50);
    town.run(2_000);
    town.change((state) => ({
      members: [
        ...state.members.map((one) => (one.id === 2 ? { ...one, state: "left" as const } : one)),
        memberOf(5),
      ],
      owners: state.owners.map((owners) => owners.map((id) => (id === 2 ? 5 : id))),
    }));
    town.run(2_000);
    // Node 5 has not started yet, so the hints must remain.
    expect(hintCount(town, 4, 2) + hintCount(town, 4, 5)).toBeGreaterThanOrEqual(50);
    town.start(5);
    town.run(8_000);
    expect(hasEntries(town, 5, entries)).toBe(true);
    for (const target of [2, 5]) expect(hintCount(town, 4, target)).toBe(0);
  });

  test("for moved keys go to the new owners, including the local node", () => {
    const town = createCluster();
    town.start(1, 4);
    const entries = storeHints(town, 50);
    town.run(2_000);
    town.change((state) => ({ owners: state.owners.map(() => [4, 1]) }));
    town.start(2);
    town.run(8_000);
    expect(hasEntries(town, 4, entries)).toBe(true);
    expect(hasEntries(town, 1, entries)).toBe(true);
    expect(town.store(2).data.size).toBe(0);
    expect(hintCount(town, 4, 2)).toBe(0);
  });

  test("are kept if storing them for the new owners fails", () => {
    const town = createCluster();
    town.start(1, 3, 4);
    storeHints(town, 50);
    town.run(2_000);
    town.store(4).failing.add("keep-hints");
    town.change((state) => ({ owners: state.owners.map(() => [1, 3]) }));
    town.start(2);
    town.run(30_000);
    expect(hintCount(town, 4, 2)).toBe(50);
  });

  test("on a leaving node move to another fallback node while their target is down", () => {
    for (const dc of ["dc1", "far away"]) {
      const town = createCluster();
      town.start(1, 3, 4);
      storeHints(town, 50);
      town.run(2_000);
      town.change((state) => ({
        members: state.members.map((one) => {
          if (one.id === 2) return { ...one, dc };
          return one.id === 4 ? { ...one, state: "leaving" } : one;
        }),
        owners: state.owners.map((_, partition) => (partition === 1 ? [2, 3] : [1, 3])),
      }));
      town.run(8_000);
      const kept = [1, 3, 4].map((holder) => hintCount(town, holder, 2));
      // An owner may store the hints only if their target is in another data centre.
      expect([dc, kept[2], kept[0]! + kept[1]!]).toEqual([dc, 0, 50]);
      if (dc === "dc1") expect(kept[0]).toBe(50);
    }
  });

  test("on a leaving node skip a fallback node that is full", () => {
    for (const full of [1, 5]) {
      const town = new ReplicaCluster({ seed, nodes: 5, n: 2, partitions: 4 });
      town.start(1, 3, 4, 5);
      storeHints(town, 50);
      town.run(2_000);
      town.store(full).failing.add("keep-hints");
      town.change((state) => ({
        members: state.members.map((one) => (one.id === 4 ? { ...one, state: "leaving" } : one)),
        owners: state.owners.map(() => [2, 3]),
      }));
      town.run(20_000);
      expect([hintCount(town, 4, 2), hintCount(town, 6 - full, 2)]).toEqual([0, 50]);
    }
  });

  test("are refused by a node that does not hold their keys", () => {
    const town = createCluster();
    town.start();
    town.run(3_000);
    const entry = town.put(3, keysIn(1, 4, 1)[0]!, "kept", [3]);
    town.services(1).handoff.receive(town.now, 4, {
      kind: "hints",
      request: 7,
      entries: [entry],
      keepFor: undefined,
    });
    const answers = town.sent.filter(({ message }) => message.kind === "hints-reply");
    expect(answers.map(({ message }) => message)).toEqual([
      { kind: "hints-reply", request: 7, stored: false },
    ]);
    expect(town.store(1).data.has(toMapKey(entry.key))).toBe(false);
  });

  test("from nine nodes all reach one target", () => {
    const town = new ReplicaCluster({ seed, nodes: 12, n: 2, partitions: 4 });
    const entries = keysIn(1, 4, 100).map((key) => town.put(3, key, "kept", [3]));
    for (let id = 4; id <= 12; id++)
      for (const entry of entries) town.store(id).storeHint(2, entry);
    town.start();
    town.run(30_000, () => nodesWithHints(town).length === 0);
    expect(nodesWithHints(town)).toEqual([]);
    expect(hasEntries(town, 2, entries)).toBe(true);
  });
});

test("a node accepts four concurrent hint batches and rejects further ones", () => {
  const town = createCluster();
  town.start();
  town.run(3_000);
  town.sent.length = 0;
  const entry = town.put(3, keysIn(1, 4, 1)[0]!, "kept", [3]);
  for (let request = 1; request <= 6; request++) {
    const message = {
      kind: "hints",
      request,
      entries: [entry],
      keepFor: undefined,
    } as const;
    town.services(2).handoff.receive(town.now, 4, message);
  }
  town.run(1_000);
  const stored = town.sent.flatMap(({ message }) =>
    message.kind === "hints-reply" ? [message.stored] : [],
  );
  expect([...stored].sort()).toEqual([false, false, true, true, true, true]);
});

test("a hint count that began before the target came up does not trigger no-hints", () => {
  const town = createCluster();
  town.start(1, 3, 4);
  town.run(3_000);
  const counts: ((outcome: StoreOutcome, now: number) => void)[] = [];
  const sent: Message[] = [];
  let isUp = false;
  const handoff = new HintedHandoff({
    ...stubContext(),
    self: 4,
    out: {
      send: (_to, message) => sent.push(message),
      store: (_work, then) => counts.push(then),
      notice: () => {},
    },
    random: seededRandom(seed),
    liveness: {
      isLive: () => isUp,
      latencyMs: () => 1,
      recordSlowRequest: () => false,
      recordReply: () => {},
      recordTimeout: () => {},
    },
    ring: () => new Ring(town.state, 4),
    startedOf: () => 77,
    share: () => 1,
    onNoHints: () => {},
  });
  handoff.tick(1_000);
  isUp = true;
  handoff.tick(1_010);
  counts[0]!({ kind: "counts", hints: [] }, 1_020);
  expect(sent).toEqual([]);
  handoff.tick(1_030);
  counts[1]!({ kind: "counts", hints: [{ target: 2, keys: 1 }] }, 1_040);
  expect(sent).toEqual(Array(2).fill({ kind: "no-hints", since: 77 }));
});

function nodesWithHints(town: ReplicaCluster): readonly number[] {
  return town.ids.filter((id) => hintCount(town, id, 2) > 0);
}

describe("the no-hints message", () => {
  const noHintsMessages = (town: ReplicaCluster, from: number, to: number) =>
    town.sent.filter(
      (each) => each.from === from && each.to === to && each.message.kind === "no-hints",
    );

  test("is sent three times with the target's current incarnation", () => {
    const town = createCluster();
    town.start();
    const since = town.now;
    town.run(60_000);
    const messages = noHintsMessages(town, 4, 2);
    expect(messages.map(({ message }) => message)).toEqual(
      Array(3).fill({ kind: "no-hints", since }),
    );
  });

  test("is sent again after the target restarts", () => {
    const town = createCluster();
    town.start();
    town.run(20_000);
    town.stop(2);
    town.run(20_000);
    town.sent.length = 0;
    town.start(2);
    const since = town.now;
    town.run(20_000);
    expect(noHintsMessages(town, 4, 2)[0]!.message).toEqual({ kind: "no-hints", since });
  });

  test("is sent only after the last hint is delivered", () => {
    const town = createCluster();
    storeHints(town, 300, "x".repeat(3_000));
    town.start();
    town.run(20_000);
    const order = town.sent
      .filter(({ from, to }) => from === 4 && to === 2)
      .filter(({ message }) => message.kind === "hints" || message.kind === "no-hints")
      .map(({ message }) => message.kind);
    expect(order.slice(-4)).toEqual(["hints", "no-hints", "no-hints", "no-hints"]);
    expect(order.indexOf("no-hints")).toBe(order.length - 3);
  });
});
