/**
 * Spreads HTTP requests over event-loop turns. Node.js reads every ready connection in one turn, so
 * thousands of them would delay the replies of peers by seconds, and no running write would finish.
 * A request waits here as it would in its socket: its timeout starts with its turn.
 */
import { performance, setImmediate } from "../../../native-free-engine/base/real-timers.ts";
import type { Millis } from "../../core/base/ids.ts";
import { turnMsMax } from "../connections/inbound-queue.ts";

const perTurn = { min: 8, initial: 64, max: 256 } as const;

export class TurnQueue {
  readonly #now: () => Millis;
  /** The groups take turns, and the first one is next. */
  readonly #groups = new Map<number, (() => void)[]>();
  #countMax: number = perTurn.initial;
  #startedCount = 0;
  #turnStartedAt: Millis = 0;

  constructor(now = (): Millis => performance.now()) {
    this.#now = now;
  }

  /** Returns undefined if the request may start at once. */
  wait(group: number): Promise<void> | undefined {
    if (this.#tryStart()) return undefined;
    return new Promise((start) => {
      this.#groups.get(group)?.push(start) ?? this.#groups.set(group, [start]);
    });
  }

  #tryStart(): boolean {
    if (this.#startedCount >= this.#countMax) return false;
    if (++this.#startedCount === 1) {
      this.#turnStartedAt = this.#now();
      setImmediate(this.#nextTurn);
    }
    return true;
  }

  readonly #nextTurn = (): void => {
    if (this.#startedCount >= this.#countMax) {
      const factor = Math.min(2, turnMsMax / (this.#now() - this.#turnStartedAt));
      this.#countMax = Math.max(perTurn.min, Math.min(perTurn.max, factor * this.#countMax));
    }
    this.#startedCount = 0;
    for (const [group, waiting] of this.#groups) {
      if (!this.#tryStart()) return;
      waiting.shift()!();
      this.#groups.delete(group);
      if (waiting.length > 0) this.#groups.set(group, waiting);
    }
  };
}
