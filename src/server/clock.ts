/**
 * A monotonic clock that follows the wall clock. It jumps forward if the wall clock is over 250 ms
 * ahead, for example after a suspend. If the wall clock is behind, this clock runs 10% slower until
 * the two agree. Without the slowdown, this clock would stay ahead until the node restarts.
 */
import { randomBytes } from "node:crypto";
import type { Actor, Millis } from "../core/base/ids.ts";

const wallAheadMsMax = 250;
/** The wall clock may lag by this much without a correction, to allow for measurement error. */
const wallBehindMsMax = 5;
const slowedClockRate = 0.9;

export class NodeClock {
  readonly #readWallClock: () => number;
  readonly #readElapsedMs: () => number;
  /** This clock's reading at the last call of `syncToWallClock`. */
  #timeAtSync: number;
  #elapsedAtSync: number;
  #rate = 1;

  constructor(wall: () => number = Date.now, elapsed: () => number = () => performance.now()) {
    this.#readWallClock = wall;
    this.#readElapsedMs = elapsed;
    this.#timeAtSync = wall();
    this.#elapsedAtSync = elapsed();
  }

  now(): Millis {
    return this.#timeAtSync + (this.#readElapsedMs() - this.#elapsedAtSync) * this.#rate;
  }

  /** Corrects this clock towards the wall clock. Called on each timer tick of the node. */
  syncToWallClock(): void {
    const elapsed = this.#readElapsedMs();
    const time = this.#timeAtSync + (elapsed - this.#elapsedAtSync) * this.#rate;
    const wallAheadMs = this.#readWallClock() - time;
    this.#timeAtSync = wallAheadMs > wallAheadMsMax ? time + wallAheadMs : time;
    this.#elapsedAtSync = elapsed;
    this.#rate = wallAheadMs < -wallBehindMsMax ? slowedClockRate : 1;
  }
}

let lastActorTimestampMs = 0;

/**
 * Returns a new actor ID, which identifies a writer in version vectors. The ID is a 42-bit time in
 * ms followed by 22 random bits, so IDs sort by age.
 */
export function newActor(): Actor {
  lastActorTimestampMs = Math.max(Date.now(), lastActorTimestampMs + 1);
  const randomBits = randomBytes(3).readUIntBE(0, 3) & 0x3fffff;
  const value = (BigInt(lastActorTimestampMs) << 22n) | BigInt(randomBits);
  return BigInt.asUintN(64, value).toString(16).padStart(16, "0");
}
