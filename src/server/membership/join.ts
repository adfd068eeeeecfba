/**
 * Being let into a cluster: a node with an empty directory asks the nodes it was told of, one after
 * the other, until one lets it in or says why never. It never founds a cluster instead.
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
  /** Numbers all attempts: a node that let us in, and whose answer was lost, says so again. */
  readonly attempt: string;
  /** Only proposes: it waits as a member that is none yet, until the plan is committed. */
  readonly stage: boolean;
  readonly timeoutMs: number;
  readonly log: Log;
  /** How this node shows that it may be one of theirs. */
  readonly gate: Dialler;
  now(): number;
  /** Throws when this node does not fit into that cluster; asked before anything changes. */
  check(ring: { readonly n: number; readonly partitions: number }): void;
}

interface Attempt extends JoinOptions {
  /** Whoever has this node's address will keep it. */
  readonly isInUse: boolean;
}

/** What a node is asked before it lets another in. */
interface Described {
  readonly n: number;
  readonly partitions: number;
}

/** Why a seed did not let this node in. */
interface Refusal {
  readonly code: string;
  /** It begins with the seed's address. */
  readonly said: string;
}

/** Of seeds that said nothing. */
const unheard: ReadonlySet<string> = new Set(["CONNECTION_LOST", "READ_TIMEOUT"]);
/** Later attempts cannot end otherwise. */
const final: ReadonlySet<string> = new Set([
  "CLOCK_SKEW",
  "INVALID_ARGUMENT",
  "PROTOCOL_UNSUPPORTED",
  "PEER_AUTH_FAILED",
  "TLS_FAILED",
]);

const attemptMs = 10_000;
/** The member that was at this address may have died just now, and be taken for live a while. */
const inUseMsMax = 15_000;
const pauseMsMin = 100;
const pauseMsMax = 1_000;

export async function joinCluster(options: JoinOptions): Promise<Joined> {
  const { address } = options.candidate;
  // All nodes may have been given one list.
  const seeds = options.seeds.filter((seed) => seed !== address);
  if (seeds.length === 0) {
    const message = `the only node to join is this one itself, ${address}`;
    throw new ClusterError(
      "SEED_UNREACHABLE",
      `${message}: name another, or none to found a cluster`,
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
      throw new ClusterError(known, `no node let this one in: ${tried.join("; ")}`);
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
    return { code: "FRAME_INVALID", said: `${seed}: its answer could not be read` };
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
