/**
 * When a second node is asked beside the first: where that takes far longer than usual, or says
 * nothing at all. Of a node that says nothing nobody else asks anything until it speaks, but one
 * now and then.
 */
import { hedgeOneIn } from "../core/base/limits.ts";
import type { Attempt, Call, Line, Lines } from "./call.ts";

/** A node that speaks, but not of this request, has so long, and so many times what is usual. */
const hedgeMsMin = 25;
const hedgeFactor = 8;
/** How long it is passed over after that. */
const avoidMs = 500;
/** Hedges are earned by calls and by time, and kept for when they are needed. */
const savedMax = 100;
const hedgeEveryMs = 1_000;
/** A node that says nothing at all has less time: it stands still, and others do not. */
const muteMsMin = 10;
const muteFactor = 4;
/** Mute for so long, it has none of its requests wait for the budget. */
const frozenMs = 50;
/** Then one request in so long goes there, to see whether it is back. */
export const probeMs = 2_000;
/** Where nobody else is heard either, another is asked after a quarter of the deadline. */
const silentMsMin = 100;
const silentMsMax = 1_000;
/** Nodes that one call waits for at a time. */
const askedMax = 3;

export interface HedgingParts {
  readonly lines: Lines;
  /** Off: others are asked only where a node says nothing at all for long. */
  readonly isOn: boolean;
  send(call: Call, line: Line, now: number): void;
}

export class Hedging {
  readonly #parts: HedgingParts;
  #saved = 1;

  constructor(parts: HedgingParts) {
    this.#parts = parts;
  }

  /** A call began. */
  called(): void {
    this.#earn(1 / hedgeOneIn);
  }

  passed(ms: number): void {
    this.#earn(ms / hedgeEveryMs);
  }

  /** Where a node takes far longer than usual, or says nothing at all. */
  askAnother(call: Call, now: number): void {
    const { command, timeoutMs } = call.request;
    const last = call.attempts.at(-1);
    // An operator's command may take long, and should not be done twice for that.
    if (last === undefined || command.kind === "admin" || now < call.notBefore) return;
    const { line, since } = last;
    const waitedMs = now - since;
    const isUnheard = line.heardAt < since;
    const silentMs = Math.min(silentMsMax, Math.max(silentMsMin, timeoutMs / 4));
    if (isUnheard && waitedMs >= silentMs) {
      mute(line, now);
      // A frozen node is none of the budget's business: without another no call would end well.
      const asked = { isFree: true, mayBeMute: true };
      if (call.attempts.length < askedMax && !this.#sendBeside(call, last, now, asked)) {
        call.notBefore = now + hedgeMsMin;
      }
    } else if (this.#parts.isOn && command.kind !== "scan") {
      if (isUnheard && waitedMs >= after(muteMsMin, muteFactor, line)) mute(line, now);
      if (call.attempts.length < askedMax) this.#hedge(call, last, now);
    }
  }

  #hedge(call: Call, last: Attempt, now: number): void {
    const { line } = last;
    const isMute = line.mutedAt !== 0;
    const isSlow = isSlowAt(last, now);
    if (!isMute && !isSlow) return;
    const isFree = isMute && now - line.mutedAt >= frozenMs;
    if (!isFree && (call.isHedged || this.#saved < 1)) return;
    // Where all are mute it is the machine, or the network: to ask more would not help.
    if (!this.#sendBeside(call, last, now, { isFree, mayBeMute: !isMute })) {
      call.notBefore = now + hedgeMsMin;
      return;
    }
    if (!isFree) call.isHedged = true;
    // Others need not wait to learn the same.
    if (isSlow) avoid(line, now);
  }

  /**
   * Free of charge only to one that has spoken meanwhile. Where nobody answers it may be the load:
   * to ask three nodes each time would keep them from ever getting over it.
   */
  #sendBeside(
    call: Call,
    { since }: Attempt,
    now: number,
    { isFree, mayBeMute }: { readonly isFree: boolean; readonly mayBeMute: boolean },
  ): boolean {
    const line = this.#parts.lines.choose(call.request, call.tried);
    if (line === undefined || call.tried.has(line)) return false;
    if (!mayBeMute && line.mutedAt !== 0) return false;
    const cost = isFree && line.heardAt >= since ? 0 : 1;
    if (this.#saved < cost) return false;
    this.#saved -= cost;
    this.#parts.send(call, line, now);
    return true;
  }

  #earn(share: number): void {
    this.#saved = Math.min(savedMax, this.#saved + share);
  }
}

function after(leastMs: number, factor: number, { latencyMs }: Line): number {
  return Math.max(leastMs, factor * latencyMs);
}

function isSlowAt({ line, since }: Attempt, now: number): boolean {
  return now - since >= after(hedgeMsMin, hedgeFactor, line);
}

function avoid(line: Line, now: number): void {
  line.avoidUntil = Math.max(line.avoidUntil, now + avoidMs);
}

function mute(line: Line, now: number): void {
  if (line.mutedAt !== 0) return;
  line.mutedAt = now;
  line.avoidUntil = now + probeMs;
}

/** Others that were asked before whoever answers now, if that is long ago. */
export function avoidSlower(attempts: readonly Attempt[], { since }: Attempt, now: number): void {
  const slow = attempts.find((other) => other.since < since);
  if (slow !== undefined && isSlowAt(slow, now)) avoid(slow.line, now);
}
