/**
 * Sends a question to every live member and collects the answers for an admin command. Nodes that
 * do not answer in time are omitted from the result.
 */

import type { Millis, NodeId, RequestId } from "../base/ids.ts";
import type { SurveyMessage } from "../messages.ts";
import type { NodeContext } from "../node-context.ts";
import type { RingView } from "../ring/ring.ts";
import { tryParseJson } from "./handler.ts";

/** Limit on concurrent surveys. Each one sends a message to every node. */
const surveysMax = 64;

interface Running {
  readonly waiting: Set<NodeId>;
  readonly until: Millis;
  take(from: NodeId, answer: unknown): void;
  done(): void;
}

export interface Survey<Answer> {
  readonly question: object;
  readonly timeoutMs: Millis;
  /** Validates an answer. Invalid answers are discarded. */
  readonly isAnswer: (value: unknown) => value is Answer;
}

export interface SurveyParts extends NodeContext {
  /** Computes this node's answer to a question. */
  answer(question: unknown, then: (answer: unknown) => void): void;
}

export class Surveys {
  readonly #parts: SurveyParts;
  readonly #running = new Map<RequestId, Running>();
  #last = 0;

  constructor(parts: SurveyParts) {
    this.#parts = parts;
  }

  /** Starts a survey. Returns false if `surveysMax` are already running. */
  ask<Answer>(
    now: Millis,
    { question, timeoutMs, isAnswer }: Survey<Answer>,
    done: (answers: ReadonlyMap<NodeId, Answer>) => void,
  ): boolean {
    if (this.#running.size >= surveysMax) return false;
    const { out, liveness } = this.#parts;
    const ring = this.#parts.ring();
    const present = ring.state.members.filter(({ state }) => state !== "left").map(({ id }) => id);
    const waiting = new Set(present.filter((id) => liveness.isLive(id)));
    const request = ++this.#last;
    const answers = new Map<NodeId, Answer>();
    this.#running.set(request, {
      waiting,
      until: now + timeoutMs,
      take: (from, answer) => {
        if (isAnswer(answer)) answers.set(from, answer);
      },
      done: () => done(answers),
    });
    const text = JSON.stringify(question);
    for (const node of waiting) out.send(node, { kind: "survey", request, question: text });
    return true;
  }

  receive(from: NodeId, message: SurveyMessage): void {
    if (message.kind === "survey") this.#answer(from, message);
    else {
      const running = this.#running.get(message.request);
      if (running === undefined || !running.waiting.delete(from)) return;
      running.take(from, tryParseJson(message.answer));
      if (running.waiting.size === 0) this.#finish(message.request, running);
    }
  }

  tick(now: Millis): void {
    for (const [request, running] of this.#running) {
      const { waiting } = running;
      for (const node of waiting) if (!this.#parts.liveness.isLive(node)) waiting.delete(node);
      if (waiting.size === 0 || now >= running.until) this.#finish(request, running);
    }
  }

  #answer(from: NodeId, { request, question }: SurveyMessage & { kind: "survey" }): void {
    const asked = tryParseJson(question);
    if (asked === undefined) return;
    this.#parts.answer(asked, (answer) => {
      this.#parts.out.send(from, {
        kind: "survey-reply",
        request,
        answer: JSON.stringify(answer),
      });
    });
  }

  #finish(request: RequestId, running: Running): void {
    this.#running.delete(request);
    running.done();
  }
}

/** Limit on waiters in `EpochWaiters`. On overflow the oldest gets the current epoch at once. */
const waitingMax = 64;

interface Waiting {
  readonly epoch: number;
  readonly then: (answer: { readonly epoch: number }) => void;
}

export class EpochWaits {
  readonly #ring: () => RingView;
  #waiting: Waiting[] = [];

  constructor(ring: () => RingView) {
    this.#ring = ring;
  }

  ask(epoch: number, then: Waiting["then"]): void {
    this.#waiting.push({ epoch, then });
    if (this.#waiting.length > waitingMax) this.#waiting.shift()?.then({ epoch: this.#epoch });
    this.tick();
  }

  tick(): void {
    if (this.#waiting.length === 0) return;
    const epoch = this.#epoch;
    const reached = this.#waiting.filter((one) => one.epoch <= epoch);
    this.#waiting = this.#waiting.filter((one) => one.epoch > epoch);
    for (const { then } of reached) then({ epoch });
  }

  get #epoch(): number {
    return this.#ring().state.epoch;
  }
}
