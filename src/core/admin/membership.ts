/**
 * Admin commands that plan, stage, commit, abort or force membership changes. Each change returns
 * the epoch in which it took effect.
 */

import { type Failed, failed } from "../base/failure.ts";
import type { NodeId } from "../base/ids.ts";
import { stagedChangesMax } from "../base/limits.ts";
import type { Result } from "../commands.ts";
import type { Propose, RingChange } from "../node-context.ts";
import { admit, applied } from "../ring/membership-changes.ts";
import {
  type Candidate,
  protocolMismatch,
  type RingState,
  type StagedChange,
} from "../ring/ring-state.ts";
import { abort, commitStaged, stage, stageJoin } from "../ring/staging.ts";
import { type ForceParts, forceRing } from "./force.ts";
import { type AdminRequest, type Given, json, type Run } from "./handler.ts";
import { planIdOf, planOf, sizesOf } from "./plan.ts";

type OperatorsChange = Exclude<StagedChange, { readonly kind: "join" }>;

export interface MembershipParts extends ForceParts {
  readonly propose: Propose;
}

export function membershipCommands(parts: MembershipParts): Readonly<Record<string, Run>> {
  const changing =
    (kind: OperatorsChange["kind"]): Run =>
    ({ now, deadlineMs, given, answer }) => {
      const change = changeIn({ ...given, kind }, parts.ring().state);
      if (change.kind === "failed") answer(change);
      else {
        const isStaged = given["stage"] === true;
        const make: RingChange = (state) =>
          isStaged ? stage(state, change) : applied(state, [change]);
        parts.propose(now, make, (outcome) => answer(answerOf(outcome)), deadlineMs);
      }
    };
  return {
    join: (request) => join(parts, request),
    plan: (request) => plan(parts, request),
    leave: changing("leave"),
    remove: changing("remove"),
    weight: changing("weight"),
    commit: ({ now, deadlineMs, given, answer }) => {
      const change: RingChange = (state) => commit(state, given["plan"]);
      parts.propose(now, change, (outcome) => answer(answerOf(outcome)), deadlineMs);
    },
    abort: ({ now, deadlineMs, answer }) => {
      let isAnything = false;
      const change: RingChange = (state) => {
        const next = abort(state);
        isAnything ||= next !== state;
        return next;
      };
      const done = (outcome: RingState | Failed): void =>
        answer(isAnything || "kind" in outcome ? answerOf(outcome) : nothingToAbort);
      parts.propose(now, change, done, deadlineMs);
    },
    "ring-force": (request) => force(parts, request),
  };
}

const nothingToAbort = failed("NOTHING_STAGED", "there are no staged changes or moves to abort");

/** Adds a node to the ring and plans the moves that give it its share of partitions. */
function join(parts: MembershipParts, { now, deadlineMs, given, answer }: AdminRequest): void {
  const candidate = candidateIn(given);
  if (candidate === undefined) {
    answer(failed("INVALID_ARGUMENT", "join requires address, dc, rack and a weight in (0, 100]"));
    return;
  }
  const { address } = candidate;
  const isLive = (node: NodeId): boolean => parts.liveness.isLive(node);
  const { protocol } = given;
  const change: RingChange = (state) => {
    // Checked inside the proposal, because the cluster protocol may rise during the join.
    const mismatch = protocolMismatch(state, typeof protocol === "number" ? protocol : 1);
    if (mismatch !== undefined) return failed("PROTOCOL_UNSUPPORTED", mismatch);
    const holders = state.members.filter((one) => one.address === address && one.state !== "left");
    const owning = new Set(state.owners.flat());
    // A member that owns nothing and is not live is retrying a join after a lost reply.
    const isWaited = (one: RingState["members"][number]): boolean =>
      one.state !== "leaving" && !owning.has(one.id) && !isLive(one.id);
    if (holders.some(isWaited)) return state;
    const [holder] = holders;
    if (holder !== undefined && (holders.length > 1 || isLive(holder.id))) {
      const message = `address ${address} is in use by node ${holders.at(-1)?.id}, which is live`;
      return failed("NODE_ID_IN_USE", message);
    }
    const make = given["stage"] === true ? stageJoin : admit;
    return make(state, candidate, holder?.id);
  };
  const done = (outcome: RingState | Failed): void => {
    if ("kind" in outcome) answer(outcome);
    else {
      const isIt = ({ address: at, state }: RingState["members"][number]): boolean =>
        at === address && (state === "member" || state === "joining");
      answer(json({ id: outcome.members.findLast(isIt)?.id, ring: outcome }));
    }
  };
  parts.propose(now, change, done, deadlineMs);
}

/** Previews the changes in the arguments or, if none are given, the staged changes. */
function plan(parts: MembershipParts, { deadlineMs, given, answer }: AdminRequest): void {
  const named = given["changes"];
  const { state } = parts.ring();
  const changes = Array.isArray(named)
    ? named.slice(0, stagedChangesMax).map((one: unknown) => changeIn((one ?? {}) as Given, state))
    : state.staged;
  const wrong = changes.find((change) => change.kind === "failed");
  if (wrong?.kind === "failed") {
    answer(wrong);
    return;
  }
  parts.reports(deadlineMs, answer, (reports) => {
    const sizes = sizesOf(parts.ring(), reports);
    const isLive = (node: NodeId): boolean => parts.liveness.isLive(node);
    const made = changes.filter((change) => change.kind !== "failed");
    const found = planOf({ state: parts.ring().state, changes: made, ...sizes, isLive });
    answer("kind" in found ? found : json(found));
  });
}

function commit(state: RingState, id: unknown): RingState | Failed {
  if (state.staged.length === 0) {
    return failed("NOTHING_STAGED", "there are no staged changes to commit");
  }
  const next = commitStaged(state);
  if ("kind" in next || id === undefined) return next;
  const now = planIdOf(next);
  if (now === id) return next;
  return failed("PLAN_CHANGED", `the plan changed from ${String(id)} to ${now}; review it again`);
}

function force(parts: MembershipParts, { deadlineMs, given, answer }: AdminRequest): void {
  const { state } = parts.ring();
  const list: unknown = given["lost"];
  const lost = Array.isArray(list) ? list.map((name: unknown) => nodeIn(name, state)) : [];
  const nodes = lost.filter((node) => node !== undefined);
  if (!Array.isArray(list) || nodes.length < lost.length) {
    answer(failed("NODE_UNKNOWN", "lost nodes must be listed by member ID or address"));
    return;
  }
  const asked = { lost: nodes, timeoutMs: deadlineMs / 2 };
  forceRing(parts, asked, (outcome) => answer(answerOf(outcome)));
}

function answerOf(outcome: RingState | Failed): Result {
  if ("kind" in outcome) return outcome;
  const { epoch, generation, moves, staged } = outcome;
  return json({ epoch, generation, moves: moves.length, staged: staged.length });
}

function changeIn({ kind, node: name, weight }: Given, state: RingState): OperatorsChange | Failed {
  const node = nodeIn(name, state);
  if (node === undefined) {
    // Other values may be nested too deeply to stringify.
    const isName = typeof name === "string" || typeof name === "number";
    const said = isName ? JSON.stringify(name).slice(0, 64) : "nobody";
    return failed("NODE_UNKNOWN", `${said} is not a member of the cluster`);
  }
  if (kind === "leave" || kind === "remove") return { kind, node };
  if (kind !== "weight")
    return failed("INVALID_ARGUMENT", "change must be leave, remove or weight");
  if (typeof weight === "number") return { kind, node, weight };
  return failed("INVALID_ARGUMENT", "weight must be a number");
}

/** Looks up a member by node ID or address. */
function nodeIn(name: unknown, { members }: RingState): NodeId | undefined {
  if (typeof name !== "number" && typeof name !== "string") return undefined;
  const isNumber = typeof name === "number" || /^\d{1,9}$/.test(name);
  const found = members.findLast(({ id, address, state }) =>
    isNumber ? id === Number(name) : address === name && state !== "left",
  );
  return found?.id;
}

function candidateIn({ address, dc, rack, weight }: Given): Candidate | undefined {
  const isWhole =
    typeof address === "string" &&
    typeof dc === "string" &&
    typeof rack === "string" &&
    typeof weight === "number" &&
    weight > 0 &&
    weight <= 100;
  return isWhole ? { address, dc, rack, weight } : undefined;
}
