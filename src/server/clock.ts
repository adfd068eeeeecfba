/**
 * The node's clock: the wall clock at the start, carried on by time that never goes back. When the
 * wall clock is found far ahead (a suspended machine, a clock set right), it is followed; when it
 * is behind, time goes a tenth more slowly until both agree: a node that was started before its
 * clock was set right would be ahead for life. The core sees gaps, and no step backwards.
 */
import { randomBytes } from "node:crypto";
import type { Actor, Millis } from "../core/base/ids.ts";

const aheadMsMax = 250;
/** Both clocks are read one after the other, and the wall clock tells whole milliseconds. */
const behindMsMax = 5;
const slowRate = 0.9;

export class NodeClock {
  readonly #wall: () => number;
  readonly #elapsed: () => number;
  /** Time as it was when `elapsed` was that, and how fast it has gone since. */
  #time: number;
  #since: number;
  #rate = 1;

  constructor(wall: () => number = Date.now, elapsed: () => number = () => performance.now()) {
    this.#wall = wall;
    this.#elapsed = elapsed;
    this.#time = wall();
    this.#since = elapsed();
  }

  now(): Millis {
    return this.#time + (this.#elapsed() - this.#since) * this.#rate;
  }

  /** Comes nearer to the wall clock. Called now and then, not at each look. */
  follow(): void {
    const elapsed = this.#elapsed();
    const time = this.#time + (elapsed - this.#since) * this.#rate;
    const ahead = this.#wall() - time;
    this.#time = ahead > aheadMsMax ? time + ahead : time;
    this.#since = elapsed;
    this.#rate = ahead < -behindMsMax ? slowRate : 1;
  }
}

let lastActorAt = 0;

/** 42 bits of milliseconds, so that dots sort by age, 22 of chance. Never twice in a process. */
export function newActor(): Actor {
  lastActorAt = Math.max(Date.now(), lastActorAt + 1);
  const chance = randomBytes(3).readUIntBE(0, 3) & 0x3fffff;
  const value = (BigInt(lastActorAt) << 22n) | BigInt(chance);
  return BigInt.asUintN(64, value).toString(16).padStart(16, "0");
}
