/** Validation, proposals and replies of the membership admin commands. */

import { describe, expect, test } from "vitest";
import type { AdminArguments } from "../../../src/core/admin/handler.ts";
import { type MembershipDeps, membershipCommands } from "../../../src/core/admin/membership.ts";
import type { StateReport } from "../../../src/core/admin/report.ts";
import type { Failed } from "../../../src/core/base/failure.ts";
import type { Result } from "../../../src/core/commands.ts";
import { forceGeneration } from "../../../src/core/ring/membership-changes.ts";
import { Ring } from "../../../src/core/ring/ring.ts";
import type { RingState } from "../../../src/core/ring/ring-state.ts";
import { memberOf, ringOf } from "../../support/consensus-cluster.ts";
import { stubContext } from "../../support/node-context.ts";

/** A single node on which every proposal is decided immediately. */
class Desk {
  state: RingState;
  readonly down = new Set<number>();
  readonly forgetful = new Set<number>();
  readonly silent = new Set<number>();
  readonly ahead = new Set<number>();
  /** Generations that were announced before they were forced. */
  readonly announced: number[] = [];
  whileAnnouncing = (): void => {};
  readonly #parts: MembershipDeps;

  constructor(state: RingState, self = 1) {
    this.state = state;
    this.#parts = {
      ...stubContext(),
      out: { send: () => {}, store: () => {}, notice: () => {} },
      ring: () => new Ring(this.state, self),
      liveness: {
        isLive: (node) => node === self || !this.down.has(node),
        latencyMs: () => 1,
        recordSlowRequest: () => false,
        recordReply: () => {},
        recordTimeout: () => {},
      },
      propose: (_now, change, done) => this.#decide(change(this.state), done),
      force: (lost, done) => this.#decide(forceGeneration(this.state, lost), done),
      collectReports: (_timeout, _refused, done) => done(this.#reports()),
      announceGeneration: (generation, done) => {
        this.announced.push(generation);
        this.whileAnnouncing();
        done();
      },
    };
  }

  ask(name: string, args: AdminArguments = {}): Record<string, unknown> & Partial<Failed> {
    let said: Result | undefined;
    const run = membershipCommands(this.#parts)[name];
    if (run === undefined) throw new Error(`unknown command ${name}`);
    run({
      now: 0,
      deadlineMs: 1_000,
      args,
      answer: (result) => {
        said = result;
      },
    });
    if (said?.kind === "answer") return JSON.parse(said.json);
    if (said?.kind === "failed") return { ...said };
    throw new Error(`${name} was not answered`);
  }

  roleOf(node: number): string | undefined {
    return this.state.members.find(({ id }) => id === node)?.state;
  }

  /** Each node reports 100 bytes per owned partition. */
  #reports(): ReadonlyMap<number, StateReport> {
    const { members, owners, epoch } = this.state;
    const answering = members.filter(({ id }) => !this.down.has(id) && !this.silent.has(id));
    return new Map(
      answering.map(({ id }) => [
        id,
        {
          epoch: epoch + Number(this.ahead.has(id)),
          hasForgottenVotes: this.forgetful.has(id),
          diskFull: false,
          bytes: 100 * owners.filter((row) => row.includes(id)).length,
          hints: [],
          rebuilding: 0,
          catchingUp: 0,
          timeLeftMs: 0,
          roots: {},
        },
      ]),
    );
  }

  #decide(outcome: RingState | Failed, done: (outcome: RingState | Failed) => void): void {
    if (!("kind" in outcome)) this.state = outcome;
    done(outcome);
  }
}

const desk = (count: number): Desk =>
  new Desk(ringOf(Array.from({ length: count }, (_, i) => memberOf(i + 1))));
const comer = (id: number, more: AdminArguments = {}): AdminArguments => ({
  address: `n${id}:7400`,
  dc: "dc1",
  rack: "r1",
  weight: 1,
  ...more,
});

describe("join", () => {
  test("replaces the member at the same address only if that member is down", () => {
    const one = desk(3);
    const live = one.ask("join", comer(3));
    expect(live).toMatchObject({ code: "NODE_ID_IN_USE", applied: "no" });
    expect(live.message).toContain("address n3:7400 is in use by node 3, which is live");
    one.down.add(3);
    expect(one.ask("join", comer(3))).toMatchObject({ id: 4 });
    expect([one.roleOf(3), one.roleOf(4)]).toEqual(["left", "member"]);
    expect(one.state.moves).toEqual([]);
  });

  test("never replaces the node that handles the request", () => {
    expect(desk(2).ask("join", comer(1))).toMatchObject({ code: "NODE_ID_IN_USE" });
  });

  test("returns the same node ID on retry while the new node has never been live", () => {
    const one = desk(3);
    expect(one.ask("join", comer(9))).toMatchObject({ id: 4 });
    one.down.add(4);
    expect(one.ask("join", comer(9))).toMatchObject({ id: 4 });
    expect(one.state.members).toHaveLength(4);
  });

  test("with stage returns the future node ID and waits for commit, also for a replacement", () => {
    const one = desk(3);
    one.down.add(3);
    expect(one.ask("join", comer(3, { stage: true }))).toMatchObject({ id: 4 });
    expect([one.roleOf(3), one.roleOf(4)]).toEqual(["member", "joining"]);
    one.down.add(4);
    expect(one.ask("join", comer(3, { stage: true }))).toMatchObject({ id: 4 });
    one.down.delete(4);
    expect(one.ask("join", comer(3))).toMatchObject({ code: "NODE_ID_IN_USE" });
    expect(one.ask("commit")).toMatchObject({ moves: 0, staged: 0 });
    expect([one.roleOf(3), one.roleOf(4)]).toEqual(["left", "member"]);
  });

  test("reuses the address of a dead leaving node that owns no partitions", () => {
    const one = desk(4);
    one.ask("leave", { node: 4 });
    one.state = { ...one.state, owners: one.state.owners.map(() => [1, 2, 3]), moves: [] };
    one.down.add(4);
    expect(one.ask("join", comer(4))).toMatchObject({ id: 5 });
    expect(one.roleOf(4)).toBe("left");
  });

  test("rejects invalid member fields", () => {
    for (const bad of [{ address: 7 }, { dc: null }, { weight: 0 }, { weight: "1" }]) {
      expect(desk(2).ask("join", comer(9, bad))).toMatchObject({ code: "INVALID_ARGUMENT" });
    }
  });
});

describe("leave, remove and weight", () => {
  test("accept node IDs and addresses, and reject unknown nodes", () => {
    const one = desk(4);
    expect(one.ask("leave", { node: "n4:7400" })).toMatchObject({ epoch: 2 });
    expect(one.roleOf(4)).toBe("leaving");
    expect(one.ask("weight", { node: "2", weight: 3 })).toMatchObject({ epoch: 3 });
    expect(one.ask("remove", { node: 3 })).toMatchObject({ epoch: 4 });
    for (const node of [7, "7", "n9:1", undefined, {}, ["1"], "__proto__"]) {
      expect(one.ask("remove", { node })).toMatchObject({ code: "NODE_UNKNOWN" });
    }
    expect(one.ask("weight", { node: 1, weight: "2" })).toMatchObject({ code: "INVALID_ARGUMENT" });
    expect(one.ask("weight", { node: 1, weight: -1 })).toMatchObject({ code: "INVALID_ARGUMENT" });
  });

  test("with stage wait for commit or abort", () => {
    const one = desk(4);
    one.ask("leave", { node: 4, stage: true });
    expect(one.ask("weight", { node: 1, weight: 2, stage: true })).toMatchObject({ staged: 2 });
    expect(one.roleOf(4)).toBe("member");
    expect(one.ask("abort")).toMatchObject({ staged: 0, moves: 0 });
    for (const name of ["commit", "abort"]) {
      expect(one.ask(name)).toMatchObject({ code: "NOTHING_STAGED", applied: "no" });
    }
  });
});

test("plan shows a weight change, and abort reverts it while its moves are pending", () => {
  const one = desk(4);
  const weight = () => one.state.members[0]?.weight;
  one.ask("weight", { node: 1, weight: 2, stage: true });
  const planned = one.ask("plan");
  expect(planned["balance"]).toContainEqual(expect.objectContaining({ node: 1, weight: 2 }));
  expect(one.ask("commit", { plan: planned["id"] })).toMatchObject({ staged: 0 });
  expect([weight(), one.state.moves.length > 0]).toEqual([2, true]);
  expect(one.ask("abort")).toMatchObject({ moves: 0 });
  expect(weight()).toBe(1);
});

describe("plan and commit", () => {
  test("identify a plan by ID, and commit rejects a stale ID", () => {
    const one = desk(4);
    one.ask("leave", { node: 4, stage: true });
    const { id, copies, bytes } = one.ask("plan");
    expect([copies, bytes]).toEqual([6, 600]);
    one.ask("weight", { node: 1, weight: 2, stage: true });
    const stale = one.ask("commit", { plan: id });
    expect(stale).toMatchObject({ code: "PLAN_CHANGED", applied: "no" });
    expect(one.state.staged).toHaveLength(2);
    expect(one.ask("commit", { plan: one.ask("plan")["id"] })).toMatchObject({ staged: 0 });
  });

  test("plan previews explicit changes without modifying the ring", () => {
    const one = desk(4);
    const before = one.state;
    const plan = one.ask("plan", { changes: [{ kind: "remove", node: 2 }] });
    expect(plan["warnings"]).toEqual([expect.stringContaining("node 2 is live")]);
    expect(one.state).toBe(before);
    for (const bad of [{ kind: "join", node: 1 }, { kind: "leave", node: 9 }, {}]) {
      expect(one.ask("plan", { changes: [bad] }).code).toMatch(/INVALID_ARGUMENT|NODE_UNKNOWN/);
    }
    expect(one.ask("plan", { changes: [null] }).code).toBe("NODE_UNKNOWN");
  });
});

test("plan warns if a node that must receive replicas is down", () => {
  const one = desk(5);
  const changes = [{ kind: "leave", node: 4 }];
  expect(one.ask("plan", { changes })["warnings"]).toEqual([]);
  one.down.add(5);
  const warning = expect.stringMatching(
    /^node 5 is down but must receive \d replicas; start or remove/,
  );
  expect(one.ask("plan", { changes })["warnings"]).toEqual([warning]);
});

describe("ring force", () => {
  test("is rejected while a voter majority is live, and lists the live voters", () => {
    const one = desk(3);
    one.down.add(3);
    const refused = one.ask("ring-force", { lost: [3] });
    expect(refused).toMatchObject({ code: "MAJORITY_LIVE", applied: "no" });
    expect(refused.message).toContain("nodes 1, 2 are live");
    expect(one.state.generation).toBe(1);
  });

  test("succeeds without a majority, but refuses to declare a running node lost", () => {
    const one = desk(3);
    one.down.add(2).add(3);
    expect(one.ask("ring-force", { lost: ["2", "n3:7400"] })).toMatchObject({ generation: 2 });
    expect(one.state.owners.every((row) => row.length === 1)).toBe(true);
    const two = desk(2);
    const refused = two.ask("ring-force", { lost: [2] });
    expect(refused).toMatchObject({ code: "INVALID_ARGUMENT" });
    expect(refused.message).toContain("node 2 is running");
    expect(two.state.generation).toBe(1);
  });

  test("counts a voter that lost its votes only if vote recovery can complete", () => {
    const one = desk(3);
    one.forgetful.add(2);
    expect(one.ask("ring-force", { lost: [] })).toMatchObject({ code: "MAJORITY_LIVE" });
    one.down.add(3);
    expect(one.ask("ring-force", { lost: [3] })).toMatchObject({ generation: 2 });
    expect(one.announced).toEqual([2]);
    const two = desk(2);
    two.forgetful.add(2);
    expect(two.ask("ring-force", { lost: [] })).toMatchObject({ code: "MAJORITY_LIVE" });
    two.forgetful.add(1);
    expect(two.ask("ring-force", { lost: [] })).toMatchObject({ generation: 2 });
  });

  test("requires a reply from every survivor, and none with a newer epoch", () => {
    const one = desk(5);
    one.down.add(3).add(4).add(5);
    const refused = one.ask("ring-force", { lost: [3, 4] });
    expect(refused).toMatchObject({ code: "QUORUM_UNAVAILABLE", applied: "no" });
    expect(refused.message).toContain("no answer from nodes 5");
    one.ahead.add(2);
    const lost = [3, 4, 5];
    expect(one.ask("ring-force", { lost })).toMatchObject({ code: "NOT_READY" });
    one.ahead.clear();
    one.silent.add(2);
    expect(one.ask("ring-force", { lost })).toMatchObject({ code: "QUORUM_UNAVAILABLE" });
    expect([one.state.generation, one.announced]).toEqual([1, []]);
    one.silent.clear();
    expect(one.ask("ring-force", { lost })).toMatchObject({ generation: 2 });
  });

  test("fails if another node forced a ring concurrently", () => {
    const one = desk(3);
    one.forgetful.add(1).add(2);
    one.whileAnnouncing = () => {
      one.state = { ...one.state, generation: 2, epoch: one.state.epoch + 1_000_001 };
    };
    expect(one.ask("ring-force", { lost: [] })).toMatchObject({ code: "NOT_READY" });
    expect(one.state.generation).toBe(2);
  });

  test("rejects the local node and unknown nodes in the lost list", () => {
    const one = desk(3);
    one.down.add(2).add(3);
    const self = one.ask("ring-force", { lost: [1] });
    expect(self).toMatchObject({ code: "INVALID_ARGUMENT" });
    expect(one.ask("ring-force", { lost: [8] })).toMatchObject({ code: "NODE_UNKNOWN" });
    expect(one.ask("ring-force", { lost: "2" })).toMatchObject({ code: "NODE_UNKNOWN" });
  });
});
