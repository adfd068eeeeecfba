/** Tests the pure functions that choose a node for a request. */

import { describe, expect, test } from "vitest";
import { routingCostOf } from "../../../src/client/connection/routing-cost.ts";
import {
  pickCandidate,
  pickPreferringLive,
  rankOwners,
} from "../../../src/client/routing/node-ranking.ts";

function order(options: {
  readonly preferred?: number;
  readonly down?: readonly number[];
  readonly costs?: Readonly<Record<number, number>>;
  readonly remote?: readonly number[];
}) {
  return rankOwners({
    owners: [3, 1, 2],
    preferred: options.preferred ?? 0,
    isDown: (node) => options.down?.includes(node) ?? false,
    isLocal: (node) => !options.remote?.includes(node),
    costOf: (node) => options.costs?.[node] ?? 1,
  });
}

describe("rankOwners", () => {
  test("keeps the preference list order for equal costs", () => {
    expect(order({})).toEqual({ live: [3, 1, 2], down: [] });
  });

  test("ranks faster owners first", () => {
    expect(order({ costs: { 3: 5, 1: 7, 2: 0.5 } }).live).toEqual([2, 3, 1]);
  });

  test("ranks the preferred owner first regardless of cost", () => {
    expect(order({ preferred: 1, costs: { 1: 99 } }).live).toEqual([1, 3, 2]);
  });

  test("ranks down owners last, even if preferred", () => {
    expect(order({ preferred: 3, down: [3, 2] })).toEqual({ live: [1], down: [3, 2] });
  });

  test("ranks remote owners after local ones regardless of cost", () => {
    expect(order({ remote: [3], costs: { 3: 1, 1: 900, 2: 800 } }).live).toEqual([2, 1, 3]);
    expect(order({ remote: [3, 2], preferred: 2 }).live).toEqual([1, 2, 3]);
    expect(order({ remote: [3, 2], down: [1] })).toEqual({ live: [3, 2], down: [1] });
  });

  test("ignores a preferred node that is not an owner", () => {
    expect(order({ preferred: 9 }).live).toEqual([3, 1, 2]);
  });
});

describe("pickPreferringLive", () => {
  const [quick, slow, down] = [{ avoidUntil: 0 }, { avoidUntil: 200 }, { avoidUntil: 0 }];
  const pick = (up: { avoidUntil: number }[], ...tried: { avoidUntil: number }[]) =>
    pickPreferringLive(up, [down], tried, 100);

  test("picks a down node only after all live nodes were tried", () => {
    expect(pick([slow, quick])).toBe(quick);
    expect(pick([slow, quick], quick)).toBe(slow);
    expect(pick([slow, quick], quick, slow)).toBe(down);
    expect(pick([])).toBe(down);
  });

  test("picks the first node that is not avoided once all were tried", () => {
    expect(pick([slow, quick], quick, slow, down)).toBe(quick);
    expect(pick([slow], slow, down)).toBe(down);
  });
});

describe("pickCandidate", () => {
  const [a, b, c] = [{ avoidUntil: 0 }, { avoidUntil: 0 }, { avoidUntil: 200 }];
  const pick = (candidates: { avoidUntil: number }[], ...tried: { avoidUntil: number }[]) =>
    pickCandidate(candidates, tried, 100);

  test("picks the first untried candidate", () => {
    expect(pick([a, b, c])).toBe(a);
    expect(pick([a, b, c], a)).toBe(b);
  });

  test("picks an avoided candidate only after the others were tried", () => {
    expect(pick([c, a])).toBe(a);
    expect(pick([c, a], a)).toBe(c);
  });

  test("repeats a candidate once all were tried, preferring one that is not avoided", () => {
    expect(pick([c, a], a, c)).toBe(a);
    expect(pick([a], a)).toBe(a);
    expect(pick([])).toBe(undefined);
  });
});

describe("the requests of one event-loop turn", () => {
  /** Routes `count` requests to idle owners. Returns the number that each owner gets. */
  function distribute(count: number, latencies: readonly number[]): number[] {
    const owners = latencies.map((latencyMs) => ({ latencyMs, unsent: 0 }));
    for (let i = 0; i < count; i++) {
      const costs = owners.map(({ latencyMs, unsent }) => routingCostOf(latencyMs, unsent, unsent));
      owners[costs.indexOf(Math.min(...costs))]!.unsent += 1;
    }
    return owners.map(({ unsent }) => unsent);
  }

  test("fill the fastest owner's frame before they start another", () => {
    expect(distribute(300, [1.2, 1, 1.1])).toEqual([0, 256, 44]);
  });

  test("spread evenly once every frame is full", () => {
    expect(distribute(900, [1, 1, 1])).toEqual([300, 300, 300]);
  });

  test("share one large frame when every owner has a backlog", () => {
    const other = routingCostOf(1, 200, 0);
    expect(routingCostOf(1, 200 + 99, 99)).toBeLessThan(other);
    expect(routingCostOf(1, 200 + 256, 256)).toBeGreaterThan(other);
  });

  test("do not join the frame of a slow or busy owner", () => {
    const idle = routingCostOf(1, 0, 0);
    expect(routingCostOf(10, 1, 1)).toBeGreaterThan(idle);
    expect(routingCostOf(1, 50, 1)).toBeGreaterThan(idle);
  });
});
