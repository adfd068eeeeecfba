/**
 * Reports the requests that take longer than a threshold, each with its main cause.
 *
 * The cause comes from sampling. Ten times per threshold, the node asks its state machines what each request
 * is waiting for (waits.ts), and charges the time since the previous sample to those waits. It skips the sample
 * unless a request has been running since before the previous one, so fast requests cause no samples.
 *
 * Example: with a threshold of 250 ms, a put waits 100 ms for admission, and then 400 ms for node 3. About
 * 3 samples find it in the queue, and 16 find it waiting for node 3. Its cause is `replica`, with node 3.
 *
 * A node that runs a forwarded request returns the cause with its reply, and the sender adopts it.
 */

import type { EventLoopView } from "../../model/base/event-loop.ts";
import type { Millis, NodeId } from "../../model/base/ids.ts";
import type { Key } from "../../model/base/key.ts";
import { nameOfKey } from "../../model/base/unmerged-keys.ts";
import type { TimedWait, Wait, WaitCause } from "../../model/base/wait-causes.ts";
import { type Command, opOf, type Result } from "../../protocol/commands.ts";
import type { EffectSink } from "../events.ts";
import { subjectOf, WaitSample } from "./waits.ts";

export interface SlowRequestOptions {
  /** 0 disables the reports. Default: `slowRequestMsDefault`. */
  readonly slowRequestMs?: Millis | undefined;
  /** Whether a report names the key. Default: false. */
  readonly slowRequestKeys?: boolean | undefined;
}

export interface SlowRequestsDeps extends SlowRequestOptions {
  readonly self: NodeId;
  readonly loop: EventLoopView;
  readonly effects: Pick<EffectSink, "notice">;
  sampleWaits(sample: WaitSample): void;
}

/** The clocks at the start of a request. */
interface Start {
  readonly at: Millis;
  readonly blockedMs: Millis;
  /** The number of sampling intervals that had ended. */
  readonly interval: number;
}

interface Finished {
  readonly op: string;
  readonly key: Pick<Key, "bucket" | "bytes">;
  readonly ms: Millis;
  readonly code: string;
  /** The node that forwarded the request. */
  readonly from?: NodeId | undefined;
  readonly main: TimedWait | undefined;
}

const slowRequestMsDefault = 250;
const samplesPerThreshold = 10;
/** A sample of many requests postpones the next one, which limits the CPU time of sampling. */
const sampledRequestsPerMsMax = 20;
/** A tick that is less late does not count as a blocked event loop, whatever the threshold. */
const blockedMsMin = 20;
const reportIntervalMs = 1_000;

export class SlowRequests {
  readonly #deps: SlowRequestsDeps;
  readonly #thresholdMs: Millis;
  readonly #blockedMsMin: Millis;
  /** The time that was charged to each wait, by the request's subject. */
  readonly #profiles = new WeakMap<object, Map<Wait, Millis>>();
  readonly #localWaits = new Map<WaitCause, Wait>();
  readonly #replicaWaits = new Map<NodeId, Wait>();
  #interval: Start = { at: 0, blockedMs: 0, interval: 0 };
  #intervalEndsAt: Millis = 0;
  /** The numbers of running requests that began in the current interval, and before it. */
  #newCount = 0;
  #oldCount = 0;
  /** The total time for which the event loop was blocked, until the last tick. */
  #blockedMs: Millis = 0;
  #nextReportAt: Millis = Number.NEGATIVE_INFINITY;
  /** The slowest of the requests that the rate limit has held back, and their number. */
  #held: Finished | undefined;
  #heldCount = 0;

  constructor(deps: SlowRequestsDeps) {
    this.#deps = deps;
    this.#thresholdMs = (deps.slowRequestMs ?? slowRequestMsDefault) || Number.POSITIVE_INFINITY;
    this.#blockedMsMin = Math.max(blockedMsMin, this.#thresholdMs / 5);
  }

  /**
   * Times the command until the returned function gets its result. If the request was slow or forwarded,
   * `answer` also receives its sampled main cause. Polls and admin commands are not timed: they wait by design.
   */
  track(
    command: Command,
    answer: (result: Result, main?: TimedWait) => void,
    from?: NodeId,
  ): (result: Result) => void {
    if (command.kind === "changes" || command.kind === "admin") return answer;
    const start = this.#begin();
    return (result) => {
      const main = this.#end(start, subjectOf(command), from !== undefined);
      const ms = this.#deps.loop.now - start.at;
      if (ms >= this.#thresholdMs)
        this.#report({
          op: opOf(command),
          key: keyOf(command),
          ms,
          code: codeOf(result),
          from,
          main,
        });
      answer(result, main);
    };
  }

  /** Call after a read that needed no event, and so has waited only for this node's store. */
  onDirectRead(
    op: "get" | "scan",
    key: Finished["key"],
    ms: Millis,
    cause: "replica" | "tombstones",
  ): void {
    if (ms < this.#thresholdMs) return;
    this.#report({ op, key, ms, code: "OK", main: { cause, nodes: [this.#deps.self], ms } });
  }

  tick(now: Millis): void {
    const { lateMs } = this.#deps.loop;
    if (lateMs >= this.#blockedMsMin) this.#blockedMs += lateMs;
    if (this.#held !== undefined && now >= this.#nextReportAt) this.#reportHeld(now);
    if (now < this.#intervalEndsAt) return;
    const { at, blockedMs, interval } = this.#interval;
    const count = this.#oldCount > 0 ? this.#sample(now - at - (this.#blockedMs - blockedMs)) : 0;
    this.#oldCount += this.#newCount;
    this.#newCount = 0;
    this.#interval = { at: now, blockedMs: this.#blockedMs, interval: interval + 1 };
    this.#intervalEndsAt =
      now + Math.max(this.#thresholdMs / samplesPerThreshold, count / sampledRequestsPerMsMax);
  }

  /** Charges `ms` to each request, in equal shares to its waits. Returns the number of requests. */
  #sample(ms: Millis): number {
    const sample = new WaitSample(this.#localWait, this.#replicaWait);
    this.#deps.sampleWaits(sample);
    for (const [subject, waits] of sample.bySubject) {
      const profile = this.#profiles.getOrInsertComputed(subject, () => new Map());
      for (const wait of waits) addTo(profile, wait, ms / waits.length);
    }
    return sample.bySubject.size;
  }

  readonly #localWait = (cause: WaitCause): Wait =>
    this.#localWaits.getOrInsertComputed(cause, () => ({ cause, nodes: [this.#deps.self] }));

  readonly #replicaWait = (node: NodeId): Wait =>
    this.#replicaWaits.getOrInsertComputed(node, () => ({ cause: "replica", nodes: [node] }));

  #begin(): Start {
    this.#newCount += 1;
    const { interval } = this.#interval;
    return { at: this.#deps.loop.now, blockedMs: this.#blockedMsNow, interval };
  }

  /** Returns the main cause, unless it is unknown or neither a report nor a forwarding node needs it. */
  #end(start: Start, subject: object, isForwarded: boolean): TimedWait | undefined {
    const blockedMs = this.#blockedMsNow - start.blockedMs;
    const isNew = start.interval === this.#interval.interval;
    if (isNew) this.#newCount -= 1;
    else this.#oldCount -= 1;
    if (isNew && blockedMs === 0) return undefined;
    const sampled = this.#profiles.get(subject);
    if (sampled !== undefined) this.#profiles.delete(subject);
    const ms = this.#deps.loop.now - start.at;
    if (ms < this.#thresholdMs && !isForwarded) return undefined;
    const profile = sampled ?? new Map<Wait, Millis>();
    if (blockedMs > 0) profile.set(this.#localWait("event-loop"), blockedMs);
    return mainCauseOf(profile, ms);
  }

  /** After a pause, a reply can come before the overdue tick. */
  get #blockedMsNow(): Millis {
    const { overdueMs } = this.#deps.loop;
    return overdueMs >= this.#blockedMsMin ? this.#blockedMs + overdueMs : this.#blockedMs;
  }

  #report(request: Finished): void {
    const { now } = this.#deps.loop;
    this.#heldCount += 1;
    if (this.#held === undefined || request.ms > this.#held.ms) this.#held = request;
    if (now >= this.#nextReportAt) this.#reportHeld(now);
  }

  #reportHeld(now: Millis): void {
    const { op, key, ms, code, from, main } = this.#held!;
    this.#deps.effects.notice({
      kind: "slow-request",
      op,
      bucket: key.bucket,
      key: this.#deps.slowRequestKeys ? nameOfKey(key).key : undefined,
      ms: Math.round(ms),
      code,
      cause: main?.cause ?? "unknown",
      causeMs: main?.ms,
      nodes: main?.nodes,
      from,
      suppressed: this.#heldCount - 1,
    });
    this.#held = undefined;
    this.#heldCount = 0;
    this.#nextReportAt = now + reportIntervalMs;
  }
}

/**
 * Returns the cause with the most time, or undefined if more time has no known cause. Its nodes are those
 * with at least half as much time as the slowest.
 */
function mainCauseOf(
  profile: ReadonlyMap<Wait, Millis>,
  durationMs: Millis,
): TimedWait | undefined {
  const msByCause = new Map<WaitCause, Millis>();
  for (const [{ cause }, ms] of profile) addTo(msByCause, cause, ms);
  let main: WaitCause | undefined;
  let [mainMs, unknownMs] = [0, durationMs];
  for (const [cause, ms] of msByCause) {
    unknownMs -= ms;
    if (ms > mainMs) [main, mainMs] = [cause, ms];
  }
  if (main === undefined || unknownMs > mainMs) return undefined;
  const msByNode = new Map<NodeId, Millis>();
  for (const [{ cause, nodes }, ms] of profile)
    if (cause === main) for (const node of nodes) addTo(msByNode, node, ms / nodes.length);
  const slowestMs = Math.max(...msByNode.values());
  const nodes = [...msByNode.keys()].filter((node) => 2 * msByNode.get(node)! >= slowestMs);
  const ms = Math.round(Math.min(mainMs, durationMs));
  return { cause: main, nodes: nodes.sort((a, b) => a - b), ms };
}

function addTo<K>(totals: Map<K, Millis>, key: K, ms: Millis): void {
  totals.set(key, (totals.get(key) ?? 0) + ms);
}

/** A transaction is named by its smallest key, and a listing by its prefix or lower bound. */
function keyOf(command: Exclude<Command, { kind: "changes" | "admin" }>): Finished["key"] {
  if (command.kind === "scan") return { bucket: command.bucket, bytes: command.prefix };
  if (command.kind === "range") return { bucket: command.bucket, bytes: command.range.gte };
  return command.key;
}

function codeOf(result: Result): string {
  return result.kind === "failed" ? result.code : "OK";
}
