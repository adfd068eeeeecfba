/** Completion of moves, and cleanup of data on former owners. */

import { describe, expect, test } from "vitest";
import type { Failed } from "../../../src/core/base/failure.ts";
import type { Notice, StoreOutcome, StoreWork } from "../../../src/core/events.ts";
import {
  FormerOwnerCleanup,
  formerOwnerDefaults,
} from "../../../src/core/rebalance/former-owner-cleanup.ts";
import { MoveCoordinator } from "../../../src/core/rebalance/moves.ts";
import { admitNode, finishMoves } from "../../../src/core/ring/membership-changes.ts";
import { Ring } from "../../../src/core/ring/ring.ts";
import type { RingState } from "../../../src/core/ring/ring-state.ts";
import { memberOf, ringOf } from "../../support/consensus-cluster.ts";
import { stubContext } from "../../support/node-context.ts";
import { leave, remove } from "../../support/ring-changes.ts";

const graceMs = 60_000;

/** One node's MoveCoordinator and FormerOwnerCleanup, with synchronous dependencies. */
class Bench {
  now = 1_000;
  ring: Ring;
  /** Nodes with complete replicas, except for the "node/partition" pairs in `incomplete`. */
  filled = new Set<number>();
  readonly unfilled = new Set<string>();
  down = new Set<number>();
  proposed = 0;
  changesBetween: ((state: RingState) => RingState) | undefined;
  readonly dropped: number[] = [];
  readonly given: number[] = [];
  readonly notices: Notice[] = [];
  isEmpty = false;
  isGiftTaken = true;
  outcome: StoreOutcome = { kind: "durable" };
  readonly moves: MoveCoordinator;
  readonly departed: FormerOwnerCleanup;

  constructor(state: RingState, self: number) {
    this.ring = new Ring(state, self);
    const common = {
      ...stubContext(),
      self,
      ring: () => this.ring,
      isComplete: (_now: number, node: number, partition: number) =>
        this.filled.has(node) && !this.unfilled.has(`${node}/${partition}`),
      queryCompleteness: () => {},
      liveness: {
        isLive: (node: number) => !this.down.has(node),
        latencyMs: () => 1,
        recordSlowRequest: () => false,
        recordReply: () => {},
        recordTimeout: () => {},
      },
      out: {
        send: () => {},
        notice: (notice: Notice) => this.notices.push(notice),
        store: (work: StoreWork, then: (outcome: StoreOutcome, now: number) => void) =>
          then(this.#answer(work), this.now),
      },
    };
    this.moves = new MoveCoordinator({
      ...common,
      propose: (_now, change, done) => this.#propose(change, done),
    });
    this.departed = new FormerOwnerCleanup({
      ...common,
      tuning: { ...formerOwnerDefaults, graceMs },
      handOver: ({ partition }, done) => {
        this.given.push(partition);
        done(this.isGiftTaken);
      },
    });
  }

  get state(): RingState {
    return this.ring.state;
  }

  install(state: RingState): void {
    this.ring = new Ring(state, this.ring.self);
  }

  run(ms: number): void {
    for (const end = this.now + ms; this.now < end; ) {
      this.now += 100;
      this.moves.tick(this.now);
      this.departed.tick(this.now);
    }
  }

  #answer(work: StoreWork): StoreOutcome {
    if (work.kind === "tree") {
      const root = { high: 0, low: this.isEmpty ? 0 : 7 };
      return { kind: "tree", ready: true, round: 0, hashes: [root] };
    }
    if (work.kind !== "drop-partition") throw new Error(work.kind);
    this.dropped.push(work.partition);
    return this.outcome;
  }

  #propose(
    change: (state: RingState) => RingState | Failed,
    done: (outcome: RingState | Failed) => void,
  ): void {
    this.proposed += 1;
    if (this.changesBetween !== undefined) this.install(this.changesBetween(this.state));
    const outcome = change(this.state);
    if (!("kind" in outcome)) this.install(outcome);
    done(outcome);
  }
}

function joining(partitions?: number): RingState {
  const base = ringOf(
    [1, 2, 3].map((id) => memberOf(id)),
    partitions,
  );
  const state = admitNode(base, { address: "n4:7400", dc: "dc1", rack: "r1", weight: 1 });
  if ("kind" in state) throw new Error(state.message);
  return state;
}

describe("moves", () => {
  test("complete only when all pending owners have the data", () => {
    const bench = new Bench(joining(), 1);
    bench.filled = new Set([1, 2, 3]);
    bench.run(5_000);
    expect(bench.proposed).toBe(0);
    bench.filled.add(4);
    bench.run(1_000);
    expect(bench.state.moves).toEqual([]);
    expect(bench.proposed).toBe(1);
  });

  test("complete while a remaining owner is down, unless the owner set shrinks", () => {
    const bench = new Bench(joining(), 1);
    bench.down = new Set([2]);
    bench.filled = new Set([1, 3, 4]);
    const stays = bench.state.moves.filter(({ to }) => to.includes(2));
    expect(stays.length).toBeGreaterThan(0);
    const [shrinking] = stays;
    const without = shrinking!.to.filter((node) => node !== 4);
    bench.install({
      ...bench.state,
      moves: bench.state.moves.map((move) =>
        move === shrinking ? { ...move, to: without } : move,
      ),
    });
    bench.run(3_000);
    expect(bench.state.moves.map(({ partition }) => partition)).toEqual([shrinking!.partition]);
  });

  test("complete independently and are batched into epochs", () => {
    const bench = new Bench(joining(), 1);
    const { moves } = bench.state;
    expect(moves.length).toBeGreaterThan(3);
    const late = moves[0]!.partition;
    bench.filled = new Set([1, 2, 3, 4]);
    for (const { partition } of moves.slice(1)) bench.unfilled.add(`4/${partition}`);
    bench.unfilled.add(`4/${late}`);
    for (const { partition } of moves.slice(1)) {
      bench.unfilled.delete(`4/${partition}`);
      bench.run(100);
    }
    bench.run(4_000);
    expect(bench.state.moves.map(({ partition }) => partition)).toEqual([late]);
    expect(bench.proposed).toBeLessThanOrEqual(2 + moves.length / 10);
    expect(bench.state.owners[late]).not.toContain(4);
    bench.unfilled.clear();
    bench.run(1_000);
    expect(bench.state.moves).toEqual([]);
  });

  test("do not complete while they are still queued", () => {
    const bench = new Bench(joining(256), 1);
    const { moves } = bench.state;
    bench.filled = new Set([1, 2, 3, 4]);
    const { activeMoves } = bench.ring;
    bench.run(300);
    expect(bench.proposed).toBe(1);
    expect(bench.state.moves).toEqual(moves.slice(activeMoves.length));
    expect(activeMoves.length).toBeLessThan(moves.length / 2);
  });

  test("release a leaving node only after it has handed over all data", () => {
    const four = finishMoves(joining(), joining().moves);
    const leaving = leave(four, 2);
    if ("kind" in leaving) throw new Error(leaving.message);
    const bench = new Bench(leaving, 1);
    bench.filled = new Set([1, 3, 4]);
    bench.run(5_000);
    expect(bench.state.moves).toEqual([]);
    expect(bench.state.members[1]).toMatchObject({ id: 2, state: "leaving" });
    bench.filled.add(2);
    bench.unfilled.add("2/5");
    bench.run(5_000);
    expect(bench.state.members[1]).toMatchObject({ id: 2, state: "leaving" });
    bench.unfilled.clear();
    bench.run(1_000);
    expect(bench.state.members[1]).toMatchObject({ id: 2, state: "left" });
  });

  test("from a leaving node are redirected if the target stays down", () => {
    const state = leave(ringOf([1, 2, 3, 4, 5].map((id) => memberOf(id))), 4);
    if ("kind" in state) throw new Error(state.message);
    const bench = new Bench(state, 1);
    const waiting = () => bench.state.moves.filter(({ to }) => to.includes(5)).length;
    expect(waiting()).toBeGreaterThan(0);
    bench.filled = new Set([1, 2, 3, 4]);
    // A short restart does not redirect the node's moves.
    for (let starts = 0; starts < 3; starts++) {
      bench.down.add(5);
      bench.run(50_000);
      bench.down.clear();
      bench.run(1_000);
    }
    expect(waiting()).toBeGreaterThan(0);
    bench.down.add(5);
    bench.run(65_000);
    expect(bench.state.moves).toEqual([]);
    expect(bench.state.owners.every((row) => row.length === 3 && !row.includes(4))).toBe(true);
    expect(bench.state.members[3]).toMatchObject({ id: 4, state: "left" });
    // Node 5 gets its share after it returns.
    const shareOf5 = () => bench.state.owners.filter((row) => row.includes(5)).length;
    const before = shareOf5();
    bench.filled = new Set([1, 2, 3, 5]);
    bench.down.clear();
    bench.run(5_000);
    expect(bench.state.moves).toEqual([]);
    expect(shareOf5()).toBeGreaterThan(before);
    expect(shareOf5()).toBe((3 * bench.state.owners.length) / 4);
  });

  test("are redirected when several targets go down in sequence", () => {
    const state = leave(ringOf([1, 2, 3, 4, 5, 6].map((id) => memberOf(id))), 6);
    if ("kind" in state) throw new Error(state.message);
    const bench = new Bench(state, 1);
    bench.filled = new Set([1, 4, 5, 6]);
    bench.down.add(2);
    bench.run(30_000);
    bench.down.add(3);
    bench.run(160_000);
    expect(bench.state.moves).toEqual([]);
    expect(bench.state.members[5]).toMatchObject({ id: 6, state: "left" });
  });

  test("are reported as stuck after 30 minutes without progress", () => {
    const bench = new Bench(joining(), 1);
    bench.filled = new Set([1, 2, 3]);
    bench.run(29 * 60_000);
    expect(bench.notices).toEqual([]);
    bench.run(2 * 60_000);
    const moves = bench.state.moves.length;
    expect(bench.notices).toEqual([{ kind: "moves-stuck", moves, nodes: [4] }]);
  });

  test("are completed only by the live member with the lowest ID", () => {
    for (const [self, down, proposes] of [
      [1, [], true],
      [2, [], false],
      [2, [1], true],
      [3, [1], false],
    ] as const) {
      const bench = new Bench(joining(), self);
      bench.filled = new Set([1, 2, 3, 4]);
      bench.down = new Set(down);
      bench.run(1_000);
      expect(bench.proposed > 0, `node ${self} with ${down} down`).toBe(proposes);
    }
  });

  test("complete only in the epoch in which the replicas were checked", () => {
    const bench = new Bench(joining(), 1);
    bench.filled = new Set([1, 2, 3, 4]);
    bench.changesBetween = (state) => ({ ...state, epoch: state.epoch + 1 });
    bench.run(300);
    expect(bench.proposed).toBe(1);
    expect(bench.state.moves).not.toEqual([]);
    bench.changesBetween = undefined;
    bench.run(1_000);
    expect(bench.state.moves).toEqual([]);
  });
});

describe("data on a former owner", () => {
  const filledAll = new Set([1, 2, 3, 4]);
  const lost = (before: RingState, after: RingState, node: number): number[] =>
    before.owners.flatMap((row, p) =>
      row.includes(node) && !after.owners[p]!.includes(node) ? [p] : [],
    );

  test("is dropped once, after the grace period", () => {
    const before = joining();
    const bench = new Bench(before, 3);
    bench.filled = filledAll;
    bench.run(graceMs * 2);
    expect(bench.dropped).toEqual([]);
    bench.install(finishMoves(before, before.moves));
    const gone = lost(before, bench.state, 3);
    expect(gone.length).toBeGreaterThan(0);
    bench.run(graceMs - 1_000);
    expect(bench.dropped).toEqual([]);
    bench.run(graceMs * 2);
    expect([...bench.dropped].sort()).toEqual(gone);
  });

  test("is kept until every owner is known to be complete", () => {
    const before = joining();
    const bench = new Bench(finishMoves(before, before.moves), 3);
    bench.filled = new Set([1, 3, 4]);
    bench.run(graceMs * 3);
    expect(bench.dropped).toEqual([]);
    bench.filled.add(2);
    bench.run(1_000);
    expect(bench.dropped.length).toBeGreaterThan(0);
  });

  test("is kept if ownership returns during the grace period", () => {
    const before = joining();
    const bench = new Bench(finishMoves(before, before.moves), 3);
    bench.filled = filledAll;
    bench.run(graceMs / 2);
    const back = remove(bench.state, 4);
    if ("kind" in back) throw new Error(back.message);
    bench.install(back);
    bench.run(graceMs * 3);
    expect(bench.dropped).toEqual([]);
  });

  test("is dropped on a later attempt if the first one fails", () => {
    const before = joining();
    const bench = new Bench(finishMoves(before, before.moves), 3);
    bench.filled = filledAll;
    bench.outcome = { kind: "failed", code: "IO", message: "no disk", applied: "no" };
    bench.run(graceMs + 5_000);
    const tried = bench.dropped.length;
    expect(tried).toBe(lost(before, bench.state, 3).length);
    bench.outcome = { kind: "durable" };
    bench.run(graceMs + 5_000);
    expect(bench.dropped.length).toBe(2 * tried);
    bench.run(graceMs * 2);
    expect(bench.dropped.length).toBe(2 * tried);
  });

  test("is handed over to the owners before it is dropped", () => {
    const before = joining();
    const bench = new Bench(before, 3);
    bench.filled = filledAll;
    bench.run(100);
    bench.install(finishMoves(before, before.moves));
    const gone = lost(before, bench.state, 3);
    bench.isGiftTaken = false;
    bench.run(1_500);
    expect(bench.given).toEqual([]);
    bench.run(graceMs * 2);
    expect(new Set(bench.given)).toEqual(new Set(gone));
    expect(bench.dropped).toEqual([]);
    expect(gone.map((partition) => bench.departed.isHandedOver(partition))).not.toContain(true);
    bench.isGiftTaken = true;
    bench.run(10_000);
    expect([...bench.dropped].sort()).toEqual(gone);
  });

  test("needs no handover if the partition is empty", () => {
    const before = joining();
    const bench = new Bench(finishMoves(before, before.moves), 3);
    bench.filled = filledAll;
    bench.isEmpty = true;
    bench.run(5_000);
    expect(bench.given).toEqual([]);
    expect(bench.departed.isHandedOver(lost(before, bench.state, 3)[0]!)).toBe(true);
  });

  test("is found and dropped after a restart", () => {
    const state = ringOf(
      [1, 2, 3, 4].map((id) => memberOf(id)),
      8,
      1,
    );
    const bench = new Bench(state, 1);
    bench.filled = filledAll;
    bench.run(graceMs * 2);
    expect(bench.dropped).toHaveLength(6);
  });
});
