/**
 * Joins a cluster. A new node tries each seed in turn until one accepts it, one reports a permanent
 * error, or the timeout expires. It never falls back to creating a new cluster.
 */

import { setTimeout as sleep } from "node:timers/promises";
import type { NodeId } from "../../core/base/ids.ts";
import { protocolVersionMax } from "../../core/base/protocol-version.ts";
import { decodeRing } from "../../core/protocol/ring.ts";
import { checkRing } from "../../core/ring/check-ring.ts";
import type { Candidate, RingState } from "../../core/ring/ring-state.ts";
import { ClusterError, isClusterCode } from "../../errors.ts";
import type { Dialler } from "../auth/authenticator.ts";
import type { MacKeys } from "../auth/context-keys.ts";
import { type Log, seldom } from "../logging/log.ts";
import { decodeMacKeys } from "./identity.ts";
import { type AnswerToAsk, ask } from "./seed-request.ts";

export interface Joined {
  readonly id: NodeId;
  readonly ring: RingState;
  readonly contextKeys: MacKeys;
}

export interface JoinOptions {
  readonly seeds: readonly string[];
  readonly candidate: Candidate;
  /** The same ID in every retry, so that a seed can repeat a reply that was lost. */
  readonly attempt: string;
  /** Stages the join: the node stays in state `joining` until the plan is committed. */
  readonly stage: boolean;
  readonly timeoutMs: number;
  readonly log: Log;
  readonly gate: Dialler;
  now(): number;
  /** Throws if the node's settings conflict with the cluster's. Called before the join request. */
  check(ring: { readonly n: number; readonly partitions: number }): void;
}

interface Attempt extends JoinOptions {
  /** If true, NODE_ID_IN_USE is no longer retried. */
  readonly isInUse: boolean;
}

interface Described {
  readonly n: number;
  readonly partitions: number;
}

interface Refusal {
  readonly code: string;
  /** Starts with the seed's address. */
  readonly said: string;
}

const unheard: ReadonlySet<string> = new Set(["CONNECTION_LOST", "READ_TIMEOUT"]);
const final: ReadonlySet<string> = new Set([
  "CLOCK_SKEW",
  "INVALID_ARGUMENT",
  "PROTOCOL_UNSUPPORTED",
  "PEER_AUTH_FAILED",
  "TLS_FAILED",
]);

const attemptMs = 10_000;
/** How long to retry NODE_ID_IN_USE: a dead member at this address may still count as live. */
const inUseMsMax = 15_000;
const pauseMsMin = 100;
const pauseMsMax = 1_000;

export async function joinCluster(options: JoinOptions): Promise<Joined> {
  const { address } = options.candidate;
  // All nodes may share one seed list, so skip this node's own address.
  const seeds = options.seeds.filter((seed) => seed !== address);
  if (seeds.length === 0) {
    const message = `the only seed is this node's own address, ${address}`;
    throw new ClusterError(
      "SEED_UNREACHABLE",
      `${message}; give another seed, or omit join to create a cluster`,
    );
  }
  const begunAt = performance.now();
  const until = begunAt + options.timeoutMs;
  const patientUntil = begunAt + Math.min(inUseMsMax, options.timeoutMs / 2);
  const sayTried = seldom((said: { readonly tried: readonly string[] }) =>
    options.log.warn("join.tried", said),
  );
  let pauseMs = pauseMsMin;
  for (;;) {
    const refusals: Refusal[] = [];
    for (const seed of seeds) {
      const isInUse = performance.now() > patientUntil;
      const joined = await askSeed(seed, { ...options, isInUse });
      if ("id" in joined) return joined;
      refusals.push(joined);
    }
    const tried = refusals.map(({ said }) => said);
    sayTried({ tried });
    if (performance.now() + pauseMs > until) {
      const code = refusals.map((one) => one.code).find((one) => !unheard.has(one));
      const known = code !== undefined && isClusterCode(code) ? code : "SEED_UNREACHABLE";
      throw new ClusterError(known, `could not join through any seed: ${tried.join("; ")}`);
    }
    await sleep(pauseMs);
    pauseMs = Math.min(pauseMsMax, 2 * pauseMs);
  }
}

async function askSeed(
  seed: string,
  { candidate, attempt, stage, check, now, gate, isInUse }: Attempt,
): Promise<Joined | Refusal> {
  const describe = { name: "ring", arguments: {}, timeoutMs: attemptMs };
  const described = await ask(seed, describe, gate);
  const ring = described.kind === "answer" ? describedIn(described.json) : undefined;
  if (ring === undefined) return reason(seed, described);
  check(ring);
  const letIn = {
    name: "join",
    arguments: {
      ...candidate,
      clock: Math.floor(now()),
      attempt,
      stage,
      protocol: protocolVersionMax,
    },
    timeoutMs: attemptMs,
  };
  const answer = await ask(seed, letIn, gate);
  const joined = answer.kind === "answer" ? joinedIn(answer.json) : undefined;
  if (joined !== undefined) return joined;
  const isFinal = answer.kind === "failed" && answer.code === "NODE_ID_IN_USE" && isInUse;
  if (isFinal) throw new ClusterError("NODE_ID_IN_USE", `${seed}: ${answer.message}`);
  return reason(seed, answer);
}

function reason(seed: string, answer: AnswerToAsk): Refusal {
  if (answer.kind === "answer") {
    return { code: "FRAME_INVALID", said: `${seed}: malformed response` };
  }
  const { code, message } = answer;
  const said = message.startsWith(seed) ? message : `${seed}: ${message}`;
  if (final.has(code) && isClusterCode(code)) throw new ClusterError(code, said);
  return { code, said };
}

function describedIn(json: unknown): Described | undefined {
  const { n, owners } = (json ?? {}) as Record<string, unknown>;
  if (typeof n !== "number" || !Array.isArray(owners)) return undefined;
  return { n, partitions: owners.length };
}

function joinedIn(json: unknown): Joined | undefined {
  const { id, ring, contextKeys } = (json ?? {}) as Record<string, unknown>;
  const keys = decodeMacKeys(contextKeys);
  if (typeof id !== "number" || typeof ring !== "string" || keys === undefined) return undefined;
  const state = decodeRing(new Uint8Array(Buffer.from(ring, "base64")));
  if (state === undefined || checkRing(state).length > 0) return undefined;
  return { id, ring: state, contextKeys: keys };
}
