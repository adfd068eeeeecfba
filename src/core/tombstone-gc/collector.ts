/**
 * Tombstone GC. Removes tombstones and version metadata once every owner of a partition is known to
 * have the writes that they describe. A timeout would be unsafe, because a node can be down for any
 * length of time.
 *
 * The owner with the lowest ID leads a partition's rounds (round.ts). A GC watermark never becomes
 * invalid, so a node can adopt it from any peer (watermark-sync.ts). A node that did not take part
 * in the round must then rebuild the partition.
 */

import type { Millis, NodeId, Partition } from "../base/ids.ts";
import type { PartitionGcState } from "../events.ts";
import type { GcMessage, Message, PartitionRound } from "../messages.ts";
import type { NodeContext } from "../node-context.ts";
import type { WatermarkUpdate } from "../versions/gc-watermark.ts";
import { Attempt, type AttemptEnd, type AttemptTuning, keepers } from "./round.ts";
import { FloorNewsroom, type FloorStanding } from "./watermark-sync.ts";

export interface CleanupTuning extends AttemptTuning {
  /** Interval between rounds of a partition that has garbage to collect. */
  readonly intervalMs: Millis;
  /** Delay before retrying a failed round. */
  readonly retryMs: Millis;
  /** Interval between polls of the store for collectable garbage. */
  readonly surveyMs: Millis;
  /** Assumed bound on clock skew. A value is collected only this long after it expires. */
  readonly skewMs: Millis;
  /** Limit on rounds past their `rest` step. `attemptsMax` limits all concurrent rounds. */
  readonly busyMax: number;
  readonly attemptsMax: number;
}

export const cleanupDefaults: CleanupTuning = {
  intervalMs: 600_000,
  retryMs: 30_000,
  surveyMs: 1_000,
  skewMs: 60_000,
  // Twice the longest request deadline, so that no retry can still be in flight.
  restMs: 120_000,
  answerMs: 10_000,
  looseAgainMs: 2_000,
  looseMsMax: 60_000,
  compareMsMax: 600_000,
  busyMax: 4,
  attemptsMax: 64,
};

export interface CleanupParts extends NodeContext {
  readonly standing: FloorStanding;
  readonly exchanges: Comparer;
  /** Reports whether the owners have all local data of a partition that this node gave up. */
  readonly departed: { isGiven(partition: Partition): boolean };
  readonly tuning: CleanupTuning;
}

/** Runs two-way exchanges with every live replica of the given partitions. */
export interface Comparer {
  exchangeNow(
    done: (counts: { readonly partitions: number }) => void,
    partitions: readonly Partition[],
  ): void;
}

/** This node's remaining garbage, and the rounds that it has led since it started. */
export interface CleanupReport {
  readonly reapable: number;
  readonly tombstones: number;
  readonly rounds: number;
  readonly running: number;
  /** Why the last round led by this node failed; empty if it succeeded. */
  readonly lastFailure: string;
}

type Write = Message & { readonly kind: "write" };

const kinds: ReadonlySet<Message["kind"]> = new Set<GcMessage["kind"]>([
  ...(["cut-ask", "cut", "loose-ask", "loose", "seal", "sealed", "floor", "rounds"] as const),
]);

export function isCleanup(message: Message): message is GcMessage {
  return kinds.has(message.kind);
}

export class Cleanup {
  readonly #parts: CleanupParts;
  readonly #newsroom: FloorNewsroom;
  readonly #attempts = new Map<Partition, Attempt>();
  readonly #numbers = new Map<number, Partition>();
  /**
   * The round that last requested each partition's cut. Only that round may seal. This is not
   * persisted, because a restart may use an older data directory that lacks the exchanged data.
   */
  readonly #cuts = new Map<Partition, { readonly leader: NodeId; readonly attempt: number }>();
  /** Earliest time at which this node may lead each partition's next round. */
  readonly #nextAt = new Map<Partition, Millis>();
  #states: readonly PartitionGcState[] = [];
  #surveyAt: Millis = 0;
  #isSurveying = false;
  #lastAttempt: number;
  #rounds = 0;
  #lastFailure = "";

  constructor(parts: CleanupParts) {
    this.#parts = parts;
    this.#lastAttempt = parts.random.below(2 ** 30);
    this.#newsroom = new FloorNewsroom(parts);
  }

  receive(now: Millis, from: NodeId, message: GcMessage): void {
    switch (message.kind) {
      case "cut-ask":
        this.#answerCut(now, from, message);
        return;
      case "loose-ask":
        this.#answerLoose(from, message);
        return;
      case "seal":
        this.#answerSeal(from, message);
        return;
      case "floor":
      case "rounds":
        this.#newsroom.receive(now, from, message);
        return;
      default: {
        const partition = this.#numbers.get(message.attempt);
        if (partition !== message.partition) return;
        this.#attempts.get(partition)?.receive(now, from, message);
      }
    }
  }

  /** Requests the peer's watermark if its write carries a newer round. */
  heard(now: Millis, peer: NodeId, { key, round }: Pick<Write, "key" | "round">): void {
    if (round === 0) return;
    this.#newsroom.heard(now, peer, { partition: this.#parts.ring().partitionOf(key), round });
  }

  /** Called when anti-entropy finds that a peer is in a different round. */
  met(now: Millis, peer: NodeId, theirs: PartitionRound): void {
    this.#newsroom.compare(now, peer, theirs);
  }

  linked(peer: NodeId): void {
    this.#newsroom.linked(peer);
  }

  /** True if the partition's watermark is as new as the peers', as far as this node knows. */
  isSettled(partition: Partition): boolean {
    return this.#newsroom.isSettled(partition);
  }

  report(): CleanupReport {
    let [reapable, tombstones] = [0, 0];
    const held = new Set(this.#parts.ring().held());
    for (const state of this.#states) {
      // Former replicas are dropped whole and need no GC round.
      if (!held.has(state.partition)) continue;
      reapable += state.reapable;
      tombstones += state.tombstones;
    }
    return {
      reapable,
      tombstones,
      rounds: this.#rounds,
      running: this.#attempts.size,
      lastFailure: this.#lastFailure,
    };
  }

  tick(now: Millis): void {
    const { tuning } = this.#parts;
    this.#newsroom.tick(now);
    let busy = [...this.#attempts.values()].filter(({ isBusy }) => isBusy).length;
    for (const attempt of [...this.#attempts.values()]) {
      const wasBusy = attempt.isBusy;
      attempt.tick(now, busy < tuning.busyMax);
      if (!wasBusy && attempt.isBusy) busy += 1;
    }
    if (now >= this.#surveyAt && !this.#isSurveying) this.#survey(now);
  }

  #survey(now: Millis): void {
    this.#isSurveying = true;
    this.#surveyAt = now + this.#parts.tuning.surveyMs;
    this.#parts.out.store({ kind: "survey-rounds" }, (outcome, later) => {
      this.#isSurveying = false;
      if (outcome.kind !== "rounds") return;
      this.#states = outcome.rounds;
      this.#newsroom.surveyed(later, outcome.rounds);
      for (const state of outcome.rounds) {
        if (this.#attempts.size >= this.#parts.tuning.attemptsMax) break;
        if (this.#isDue(later, state)) this.#begin(later, state.partition);
      }
    });
  }

  #isDue(now: Millis, state: PartitionGcState): boolean {
    const { partition, reapable, expiresFrom, isSweeping } = state;
    const { intervalMs, skewMs } = this.#parts.tuning;
    const hasExpired = expiresFrom > 0 && expiresFrom <= now - skewMs;
    if (isSweeping || (reapable === 0 && !hasExpired)) return false;
    if (this.#attempts.has(partition) || !this.#leads(partition)) return false;
    const nextAt = this.#nextAt.get(partition);
    if (nextAt !== undefined) return now >= nextAt;
    // Stagger the first rounds, because every partition with writes has garbage.
    this.#nextAt.set(partition, now + this.#parts.random.below(intervalMs + 1));
    return false;
  }

  /** True if the partition is stable, this node is its lowest owner, and all members are live. */
  #leads(partition: Partition): boolean {
    const { self, liveness } = this.#parts;
    const ring = this.#parts.ring();
    if (!this.#isAtRest(partition)) return false;
    if (Math.min(...ring.owners(partition)) !== self) return false;
    return keepers(ring).every((id) => id === self || liveness.isLive(id));
  }

  /** True if this node owns the partition, its replica is current, and no move is active. */
  #isAtRest(partition: Partition): boolean {
    const ring = this.#parts.ring();
    if (partition >= ring.partitions || !ring.owners(partition).includes(ring.self)) return false;
    if (ring.future(partition) !== undefined || this.#newsroom.distrusts(partition)) return false;
    return this.#parts.standing.of(partition) === "current";
  }

  #begin(now: Millis, partition: Partition): void {
    const { tuning } = this.#parts;
    this.#lastAttempt += 1;
    const number = this.#lastAttempt;
    const attempt = new Attempt({
      partition,
      attempt: number,
      expiredBefore: Math.floor(now - tuning.skewMs),
      ...this.#parts,
      compare: (done) => this.#compare(partition, done),
      onRound: (at, peer, round) => this.#newsroom.compare(at, peer, { partition, round }),
      onEnd: (at, end) => this.#ended(at, partition, number, end),
    });
    this.#attempts.set(partition, attempt);
    this.#numbers.set(number, partition);
    attempt.start(now);
  }

  #ended(now: Millis, partition: Partition, number: number, end: AttemptEnd): void {
    const { tuning, out } = this.#parts;
    this.#attempts.delete(partition);
    this.#numbers.delete(number);
    const pauseMs = end.kind === "proven" ? tuning.intervalMs : tuning.retryMs;
    this.#nextAt.set(partition, now + pauseMs);
    this.#lastFailure = end.kind === "failed" ? end.why : "";
    if (end.kind === "failed") return;
    this.#rounds += 1;
    this.#newsroom.takeOver(partition, end.floor);
    this.#send(partition, end.floor);
    out.notice({ kind: "cleaned", partition, round: end.floor.round });
  }

  #compare(partition: Partition, done: (isWell: boolean) => void): void {
    const others = this.#parts.ring().owners(partition).length - 1;
    this.#parts.exchanges.exchangeNow((counts) => done(counts.partitions === others), [partition]);
  }

  #send(partition: Partition, floor: WatermarkUpdate): void {
    const { self, out } = this.#parts;
    for (const owner of this.#parts.ring().owners(partition)) {
      if (owner !== self) out.send(owner, { kind: "floor", partition, floor });
    }
  }

  #answerCut(now: Millis, from: NodeId, message: GcMessage & { readonly kind: "cut-ask" }): void {
    const { partition, attempt, epoch, expiredBefore } = message;
    const { out } = this.#parts;
    const isSame = epoch === this.#parts.ring().state.epoch;
    // Reject a cutoff in the future: a leader with a fast clock would expire values early.
    const isWell = isSame && this.#isAtRest(partition) && expiredBefore <= now;
    const about = { kind: "cut", partition, attempt } as const;
    const state = this.#newsroom.roundOf(partition);
    if (!isWell) {
      out.send(from, { ...about, isReady: false, round: state, promised: 0, events: [] });
      return;
    }
    out.store({ kind: "cut", partition }, (outcome) => {
      if (outcome.kind !== "cut") return;
      const { ready, round, promised, events } = outcome;
      this.#cuts.set(partition, { leader: from, attempt });
      out.send(from, { ...about, isReady: ready, round, promised, events });
    });
  }

  #answerLoose(from: NodeId, message: GcMessage & { readonly kind: "loose-ask" }): void {
    const { partition, attempt, epoch } = message;
    const { out, self, departed } = this.#parts;
    const ring = this.#parts.ring();
    if (epoch !== ring.state.epoch || partition >= ring.partitions) return;
    const isHolder = ring.holders(partition).includes(self) || departed.isGiven(partition);
    out.store({ kind: "loose", partition, isHolder }, (outcome) => {
      const isFree = outcome.kind === "loose" && outcome.isFree;
      out.send(from, { kind: "loose", partition, attempt, isFree });
    });
  }

  #answerSeal(from: NodeId, message: GcMessage & { readonly kind: "seal" }): void {
    const { partition, attempt, epoch, round } = message;
    const { out } = this.#parts;
    const answer = (isSealed: boolean): void =>
      out.send(from, { kind: "sealed", partition, attempt, isSealed });
    const cut = this.#cuts.get(partition);
    const isCut = cut?.leader === from && cut.attempt === attempt;
    // An unchanged epoch with no move means that no new replica has appeared since the cut.
    if (!isCut || epoch !== this.#parts.ring().state.epoch || !this.#isAtRest(partition)) {
      answer(false);
      return;
    }
    this.#cuts.delete(partition);
    out.store({ kind: "promise", partition, round }, ({ kind }) => answer(kind === "durable"));
  }
}
