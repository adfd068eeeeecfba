/**
 * Terminates a connection after two unanswered pings in a row, for example if the peer hangs. The
 * count is reset if this process stalls, because it cannot read replies during a stall.
 */
import {
  clearInterval,
  performance,
  setInterval,
} from "../../native-free-engine/base/real-timers.ts";
import { redialCheckMs } from "./redial-policy.ts";

export interface ProbeTarget {
  /** Sends a ping. Returns false if nothing was received since the previous probe. */
  probe(): boolean;
  terminate(): void;
}

const missedProbesMax = 2;

export class KeepAlive {
  readonly #intervalMs: number;
  readonly #missedProbes = new Map<ProbeTarget, number>();
  readonly #timer: NodeJS.Timeout;
  readonly #checks = new Set<() => void>();
  #checkTimer: NodeJS.Timeout | undefined;
  #lastProbeAt = performance.now();
  #stallCount = 0;

  constructor(intervalMs = 5_000) {
    this.#intervalMs = intervalMs;
    this.#timer = setInterval(() => this.#probeAll(), intervalMs);
    this.#timer.unref();
  }

  add(socket: ProbeTarget): void {
    this.#missedProbes.set(socket, 0);
  }

  delete(socket: ProbeTarget): void {
    this.#missedProbes.delete(socket);
  }

  /** Calls `check` every `redialCheckMs`. All connections share one timer, which saves wake-ups. */
  addCheck(check: () => void): void {
    this.#checks.add(check);
    this.#checkTimer ??= setInterval(() => {
      for (const each of this.#checks) each();
    }, redialCheckMs).unref();
  }

  deleteCheck(check: () => void): void {
    this.#checks.delete(check);
  }

  /** The number of this process's stalls, during which the other side may have closed a connection. */
  stallCount(now: number): number {
    return this.#stallCount + Number(this.#isOverdue(now));
  }

  #isOverdue(now: number): boolean {
    return now - this.#lastProbeAt > 1.5 * this.#intervalMs;
  }

  stop(): void {
    clearInterval(this.#checkTimer);
    clearInterval(this.#timer);
    this.#missedProbes.clear();
  }

  #probeAll(): void {
    const now = performance.now();
    const wasStalled = this.#isOverdue(now);
    if (wasStalled) this.#stallCount += 1;
    this.#lastProbeAt = now;
    for (const [socket, misses] of this.#missedProbes) {
      const isAlive = socket.probe();
      if (isAlive || wasStalled) this.#missedProbes.set(socket, 0);
      else if (misses + 1 >= missedProbesMax) socket.terminate();
      else this.#missedProbes.set(socket, misses + 1);
    }
  }
}
