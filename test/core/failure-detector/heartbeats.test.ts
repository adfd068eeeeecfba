/** What of all that a node has heard it tells: everything, or what matters and the rest in turn. */
import { expect, test } from "vitest";
import { Heartbeats } from "../../../src/core/failure-detector/heartbeats.ts";
import type { Heartbeat } from "../../../src/core/messages.ts";

const self = 100;
/** Who tells, where it does not matter. */
const stranger = 99;

function beatOf(node: number, more: Partial<Heartbeat> = {}): Heartbeat {
  const usual = { started: 1, heartbeat: 1, epoch: 1, hints: 0, filling: 0, suspects: [] };
  return { node, ...usual, ...more };
}

/** Heard of nodes 1, 2, … long ago. */
function heardOf(count: number, max: number): Heartbeats {
  const heartbeats = new Heartbeats(max);
  for (let node = 1; node <= count; node++) heartbeats.merge(beatOf(node), stranger);
  for (let round = 0; round < 20; round++) heartbeats.endRound();
  return heartbeats;
}

const nodesIn = (told: readonly Heartbeat[]): number[] => told.map(({ node }) => node);

test("what fits into one message is told whole", () => {
  const heartbeats = heardOf(7, 8);
  expect(nodesIn(heartbeats.selectForGossip(beatOf(self)))).toEqual([self, 1, 2, 3, 4, 5, 6, 7]);
  expect(nodesIn(heartbeats.selectForGossip(undefined))).toEqual([1, 2, 3, 4, 5, 6, 7]);
});

test("of more, what is new is told first, and everything in turn", () => {
  const heartbeats = heardOf(30, 8);
  // A beat alone is no news; a suspicion is.
  for (let node = 1; node <= 20; node++) heartbeats.merge(beatOf(node, { heartbeat: 2 }), stranger);
  heartbeats.merge(beatOf(21, { heartbeat: 2, suspects: [3] }), stranger);
  const told = new Set<number>();
  for (let message = 0; message < 6; message++) {
    const nodes = nodesIn(heartbeats.selectForGossip(beatOf(self)));
    expect(nodes).toHaveLength(8);
    expect(nodes.slice(0, 2)).toEqual([self, 21]);
    for (const node of nodes) told.add(node);
  }
  expect(told.size).toBe(31);
});

test("however much is new, all of it is told in turn, and the rest, too", () => {
  const heartbeats = heardOf(30, 8);
  for (let node = 1; node <= 25; node++)
    heartbeats.merge(beatOf(node, { epoch: 2, heartbeat: 2 }), stranger);
  const told = new Set<number>();
  for (let message = 0; message < 5; message++) {
    for (const node of nodesIn(heartbeats.selectForGossip(beatOf(self)))) told.add(node);
  }
  expect(told.size).toBe(31);
});

test("who knows nobody is told of all; who told but a part is told what is later of it", () => {
  const heartbeats = heardOf(12, 8);
  expect(heartbeats.selectForReply([], beatOf(self))).toHaveLength(8);
  heartbeats.merge(beatOf(3, { heartbeat: 9 }), stranger);
  const part = Array.from({ length: 8 }, (_, i) => beatOf(i + 1));
  expect(nodesIn(heartbeats.selectForReply(part, beatOf(self)))).toEqual([3]);
  heartbeats.merge(beatOf(12, { heartbeat: 9, epoch: 2 }), stranger);
  expect(nodesIn(heartbeats.selectForReply(part, beatOf(self)))).toEqual([3, 12]);
});

test("what is older is no news", () => {
  const heartbeats = new Heartbeats(8);
  expect(heartbeats.merge(beatOf(1, { started: 5, heartbeat: 3 }), stranger)).toBe(true);
  expect(heartbeats.merge(beatOf(1, { started: 5, heartbeat: 3 }), stranger)).toBe(false);
  expect(heartbeats.merge(beatOf(1, { started: 4, heartbeat: 9 }), stranger)).toBe(false);
  expect(heartbeats.merge(beatOf(1, { started: 6, heartbeat: 0 }), stranger)).toBe(true);
  expect(heartbeats.of(1)?.started).toBe(6);
});

test("a node is believed about its own life, though an earlier one began later", () => {
  const heartbeats = new Heartbeats(8);
  const [before, now] = [beatOf(1, { started: 900 }), beatOf(1, { started: 500, epoch: 2 })];
  heartbeats.merge(before, stranger);
  expect(heartbeats.merge(now, stranger)).toBe(false);
  expect(heartbeats.merge(now, 1)).toBe(true);
  // Others may not have heard of it yet.
  expect(heartbeats.merge({ ...before, heartbeat: 7 }, stranger)).toBe(false);
  expect(heartbeats.of(1)).toBe(now);
  const next = beatOf(1, { started: 900, heartbeat: 8 });
  expect(heartbeats.merge(next, 1)).toBe(true);
  expect(heartbeats.merge({ ...next, heartbeat: 9 }, stranger)).toBe(true);
});
