/**
 * Creates consistent buckets. Only a bucket without data qualifies, so a creation must exclude
 * ordinary writes:
 *
 * 1. An epoch makes the bucket pending. A node with that epoch refuses the bucket's writes.
 * 2. Each member waits for the epoch and for its earlier writes, then looks for a value.
 * 3. A second epoch makes the bucket consistent, or restores its earlier state.
 *
 * Fewer members than a write quorum may be unreachable, because every acknowledged write is then on
 * a member that answered. A data centre with fewer owners than w has a smaller quorum.
 * A node that may have acknowledged a write, but cannot show it, counts as unreachable too (`findDoubtfulNodes`).
 * Any voter can run steps 2 and 3, and does so if the creator has failed.
 *
 * Step 2 also raises the home's ballots above those of the other data centres. Their tombstones from
 * an earlier bucket of this name would otherwise replace new writes.
 */
import { type Failed, failed } from "../../model/base/failure.ts";
import type { Millis, NodeId } from "../../model/base/ids.ts";
import { deadlineMsDefault } from "../../model/base/limits.ts";
import { listNodes } from "../../model/base/quantities.ts";
import type { BucketUpdate } from "../../model/ring/bucket-changes.ts";
import { findBucket } from "../../model/ring/buckets.ts";
import { consistentBucketsOf } from "../../model/ring/consistent-buckets.ts";
import { beginCreation, endCreation } from "../../model/ring/pending-buckets.ts";
import { removedOwnersOf } from "../../model/ring/removals.ts";
import type { RingView } from "../../model/ring/ring.ts";
import { dataBearingMembers, type RingState } from "../../model/ring/ring-state.ts";
import { type Ballot, ballotAbove, highestBallot, noBallot } from "../../model/versions/ballots.ts";
import { votersOf } from "../consensus/proposer.ts";
import type { NodeContext, Propose, RingCallback } from "../node-context.ts";
import type { Surveys } from "./survey.ts";
import type { ValueAnswer } from "./value-search.ts";

export interface BucketCreationDeps extends NodeContext {
  now(): Millis;
  /** The default write quorum. */
  readonly w: number;
  readonly propose: Propose;
  readonly surveys: Surveys;
  /** Calls `done` with the faults and missing voters that can block a ring change, if there are any. */
  diagnose(timeoutMs: Millis, done: (details: string | undefined) => void): void;
  /** Calls `done` when every healthy node has installed the epoch, or on timeout. */
  waitForEpoch(epoch: number, done: () => void): void;
}

/** Identical requests share one creation, which saves an epoch and two surveys for each. */
interface Creation {
  readonly update: BucketUpdate;
  waiters: {
    readonly deadlineAt: Millis;
    readonly timeoutMs: Millis;
    readonly done: RingCallback;
  }[];
}

/** Receives the reason why the bucket cannot become consistent, if there is one. */
type CheckCallback = (refusal: Failed | undefined) => void;

type Answers = ReadonlyMap<NodeId, ValueAnswer>;

const tuning = {
  /** Bounds the wait for a lost message, a slow member, and a sick member without a verdict. */
  surveyMs: 1_500,
  /** How long a check is repeated while a node hands over values of the bucket. Less than `takeoverMs`. */
  handoverWaitMs: 3_000,
  recheckIntervalMs: 250,
  /** The first voter takes over a bucket that has been pending for this long. */
  takeoverMs: 5_000,
  takeoverMsPerVoter: 500,
  /** The part of a request's timeout after which it is answered. */
  deadlineFraction: 0.9,
} as const;

export class BucketCreations {
  readonly #deps: BucketCreationDeps;
  readonly #creations = new Map<string, Creation>();
  /** When to take over each pending bucket, by the epoch in which it became pending. */
  #takeoverAt = new Map<number, Millis>();
  /** Checks that wait for a handover. */
  readonly #rechecks = new Set<{ readonly at: Millis; readonly run: () => void }>();

  constructor(deps: BucketCreationDeps) {
    this.#deps = deps;
  }

  create(now: Millis, update: BucketUpdate, timeoutMs: Millis, done: RingCallback): void {
    const id = JSON.stringify(update);
    const creation = this.#creations.get(id) ?? { update, waiters: [] };
    creation.waiters.push({
      deadlineAt: now + tuning.deadlineFraction * timeoutMs,
      timeoutMs,
      done,
    });
    if (this.#creations.has(id)) return;
    this.#creations.set(id, creation);
    this.#begin(creation, (outcome) => {
      this.#creations.delete(id);
      for (const waiter of creation.waiters) waiter.done(outcome);
    });
  }

  tick(now: Millis): void {
    for (const creation of this.#creations.values()) this.#expireWaiters(creation);
    for (const recheck of [...this.#rechecks])
      if (now >= recheck.at && this.#rechecks.delete(recheck)) recheck.run();
    const { state, self } = this.#deps.ring();
    const rank = votersOf(state).indexOf(self);
    const buckets = consistentBucketsOf(state);
    if (rank < 0 || buckets.size === 0) return;
    const delayMs = tuning.takeoverMs + rank * tuning.takeoverMsPerVoter;
    const earlier = this.#takeoverAt;
    this.#takeoverAt = new Map();
    for (const [name, { pending }] of buckets) {
      if (pending === undefined) continue;
      const at = earlier.get(pending.epoch) ?? now + delayMs;
      this.#takeoverAt.set(pending.epoch, now < at ? at : now + delayMs);
      // Ignore the outcome: if the bucket stays pending, a later tick tries again.
      if (now >= at) this.#finish(name, pending.epoch, () => {});
    }
  }

  #expireWaiters(creation: Creation): void {
    const expired = creation.waiters.filter(({ deadlineAt }) => this.#deps.now() >= deadlineAt);
    if (expired.length === 0) return;
    creation.waiters = creation.waiters.filter((waiter) => !expired.includes(waiter));
    const problem = `bucket ${JSON.stringify(creation.update.name)} was not created in time`;
    const shortestMs = Math.min(...expired.map(({ timeoutMs }) => timeoutMs));
    // Half of the remaining time is for the reply.
    this.#deps.diagnose(((1 - tuning.deadlineFraction) * shortestMs) / 2, (details) => {
      const message = `${problem}; ${details ?? "create it again"}`;
      for (const { done } of expired)
        done(failed("QUORUM_UNAVAILABLE", message, { applied: "maybe" }));
    });
  }

  #begin(creation: Creation, done: RingCallback): void {
    const { propose, ring, self, waitForEpoch } = this.#deps;
    const { update } = creation;
    const home = ring().dcOf(self) ?? "";
    const onBegun: RingCallback = (state) => {
      if ("kind" in state) return done(state);
      const pending = findBucket(state, update.name)?.consistency?.pending;
      if (pending === undefined) return waitForEpoch(state.epoch, () => done(state));
      this.#finish(update.name, pending.epoch, (failure) => {
        if (failure !== undefined) done(failure);
        // The bucket may have the properties of another request, so compare them.
        else if (creation.waiters.length > 0) this.#begin(creation, done);
        else done(ring().state);
      });
    };
    propose(
      this.#deps.now(),
      (state) => beginCreation(state, update, home),
      onBegun,
      deadlineMsDefault,
    );
  }

  /** Ends the creation that began in `epoch`. Reports no failure if another node completed it. */
  #finish(name: string, epoch: number, done: CheckCallback): void {
    const { propose, waitForEpoch } = this.#deps;
    this.#check(name, epoch, this.#deps.now() + tuning.handoverWaitMs, (refusal) => {
      const change = (state: RingState): RingState =>
        endCreation(state, { name, epoch, isEmpty: refusal === undefined });
      const onEnded: RingCallback = (state) => {
        if ("kind" in state) return done({ ...state, applied: "maybe" });
        const consistency = findBucket(state, name)?.consistency;
        if (refusal === undefined || (consistency && !consistency.pending)) done(undefined);
        else waitForEpoch(state.epoch, () => done(refusal));
      };
      propose(this.#deps.now(), change, onEnded, deadlineMsDefault);
    });
  }

  /**
   * Checks hints and former partitions before data, so that it finds a value that is delivered during the check.
   * A handover ends by itself if every member is reachable, so the check waits for it until `waitUntil`.
   */
  #check(bucket: string, epoch: number, waitUntil: Millis, done: CheckCallback): void {
    const { peers, ring, surveys } = this.#deps;
    const { state } = ring();
    const w = findBucket(state, bucket)?.w || this.#deps.w;
    const members = dataBearingMembers(state);
    let hintAnswers: Answers | undefined;
    const checkQuorum = (answers: Answers): Failed | undefined => {
      const silentMembers = members.filter((node) => !answers.has(node));
      const doubtful = findDoubtfulNodes(state, hintAnswers ?? answers, silentMembers);
      const silent = [...silentMembers, ...doubtful.keys()];
      if (silent.length >= w) return unreachableError(bucket, silentMembers, doubtful, w);
      const dc = findSilentDataCentre(ring(), silent, w);
      return dc === undefined ? undefined : silentDataCentreError(bucket, dc);
    };
    // A slow node receives the ring late, and until then acknowledges writes with w=1 on its own.
    const isSlow = (node: NodeId): boolean =>
      peers.isWorthWaiting(node, "reply") && !peers.isWorthWaiting(node, "memory");
    const ask = (
      place: "hints" | "data",
      nodes: readonly NodeId[],
      fence: Ballot | undefined,
      next: typeof askForData,
    ) => {
      const question = { ask: "bucket-value", bucket, epoch, place, fence } as const;
      const onAnswers = (answers: Answers): void => {
        const holder = nodes.find((node) => answers.get(node)?.hasValue);
        const refusal =
          holder === undefined ? checkQuorum(answers) : notEmptyError(bucket, holder, place);
        const at = this.#deps.now() + tuning.recheckIntervalMs;
        const awaitsHandover =
          holder === undefined &&
          members.every((node) => answers.has(node)) &&
          answers.values().some(({ hasFormerValue }) => hasFormerValue);
        if (refusal === undefined) next(answers);
        else if (!awaitsHandover || at > waitUntil) done(refusal);
        else this.#rechecks.add({ at, run: () => this.#check(bucket, epoch, waitUntil, done) });
      };
      const suffices = (answers: Answers): boolean =>
        checkQuorum(answers) === undefined && nodes.filter(isSlow).every((id) => answers.has(id));
      if (!surveys.ask(this.#deps.now(), question, tuning.surveyMs, onAnswers, nodes, suffices))
        done(failed("OVERLOADED", "too many admin commands are running; try again later"));
    };
    const askForData = (answers: Answers): void => {
      hintAnswers = answers;
      ask("data", [...answers.keys()], fenceFor(ring(), bucket, answers), () => done(undefined));
    };
    ask("hints", members, undefined, askForData);
  }
}

/**
 * Returns the nodes that count as unreachable besides the `silent` members, each with its reason.
 *
 * A former member or a rebuilding owner may have acknowledged a write whose other copies are all on
 * silent members. If no member is silent, the search finds every copy that remains.
 */
function findDoubtfulNodes(
  state: RingState,
  answers: Answers,
  silent: readonly NodeId[],
): ReadonlyMap<NodeId, string> {
  const reasons = new Map<NodeId, string>();
  const isAnySilent = silent.length > 0;
  for (const { node } of isAnySilent ? (state.recentRemovals ?? []) : [])
    reasons.set(node, "it is a former member whose writes have not been repaired yet");
  for (const { id } of removedOwnersOf(state)) reasons.set(id, "its removal has not finished");
  for (const [node, { hasFormerValue, isRebuilding }] of answers) {
    if (silent.includes(node)) continue;
    if (hasFormerValue) reasons.set(node, "it is handing over values of the bucket");
    else if (isRebuilding && isAnySilent) reasons.set(node, "it is rebuilding its data");
  }
  return reasons;
}

/**
 * Returns the highest ballot outside the bucket's home, unless the next epoch's ballots exceed it anyway.
 * They usually do, except after a restore.
 */
function fenceFor(ring: RingView, bucket: string, answers: Answers): Ballot | undefined {
  const home = findBucket(ring.state, bucket)?.consistency?.home;
  const others = [...answers].filter(([node]) => ring.dcOf(node) !== home);
  const highest = highestBallot(others.map(([, { promised }]) => promised ?? noBallot));
  return highest < ballotAbove(noBallot, ring.state.epoch + 1, 0) ? undefined : highest;
}

/** Returns a data centre whose silent members can acknowledge a write among themselves. */
export function findSilentDataCentre(
  ring: RingView,
  silent: readonly NodeId[],
  w: number,
): string | undefined {
  const countIn = (dc: string | undefined, nodes: readonly NodeId[]): number =>
    nodes.filter((node) => ring.dcOf(node) === dc).length;
  const hasQuorum = (dc: string | undefined): boolean =>
    ring.state.owners.some((row) => {
      const owners = countIn(dc, row);
      return owners > 0 && countIn(dc, silent) >= Math.min(w, owners);
    });
  return silent.map((node) => ring.dcOf(node)).find(hasQuorum);
}

function silentDataCentreError(bucket: string, dc: string): Failed {
  const problem = `cannot check that bucket ${JSON.stringify(bucket)} has no data`;
  const cause = `no reply from data centre ${JSON.stringify(dc)}, which accepts writes on its own`;
  return failed("QUORUM_UNAVAILABLE", `${problem}: ${cause}; start its nodes, or remove them`);
}

function notEmptyError(bucket: string, node: NodeId, place: "hints" | "data"): Failed {
  const problem = `bucket ${JSON.stringify(bucket)} has ${place} on node ${node}`;
  const rule = "only a bucket without data can become consistent";
  return failed("BUCKET_EXISTS", `${problem}, and ${rule}; drop it first, or use another name`);
}

/** `doubtful` has the reason why each further node counts as unreachable. */
function unreachableError(
  bucket: string,
  silent: readonly NodeId[],
  doubtful: ReadonlyMap<NodeId, string>,
  w: number,
): Failed {
  const problem = `cannot check that bucket ${JSON.stringify(bucket)} has no data`;
  const nodes = [
    ...silent.map((node) => `node ${node}`),
    ...doubtful.entries().map(([node, reason]) => `node ${node} (${reason})`),
  ];
  const step =
    silent.length > 0 ? `start or remove ${listNodes(silent)}` : "try again when that has ended";
  const limit = `with w=${w}, at most ${w - 1} may be down`;
  const remedy = doubtful.size > 0 ? `${limit}, so ${step}` : limit;
  const cause = `no ${doubtful.size > 0 ? "conclusive " : ""}reply from ${nodes.join(", ")}`;
  return failed("QUORUM_UNAVAILABLE", `${problem}: ${cause}; ${remedy}`);
}
