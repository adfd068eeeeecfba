/**
 * Paces the socket writes of event streams. A write costs far more than an event, so the more streams
 * have events, the more events each write carries.
 */
import {
  performance,
  setImmediate,
  setTimeout,
} from "../../../native-free-engine/base/real-timers.ts";

interface Flushable {
  flush(): void;
}

/** A pass aims at this many turns of the event loop, because other work runs between them. */
const turnsPerPass = 32;
/** Limits on one turn. */
const streamsPerTurnMin = 32;
const streamsPerTurnMax = 128;
const bytesPerTurnMax = 4 << 20;
/** The time from one write to the next, including the write itself. */
const intervalMs = 0.3;
/** The interval shrinks, so that pauses never make a pass over the waiting streams longer than this. */
const passMsMax = 120;

export class StreamFlusher {
  readonly #waiting = new Set<Flushable>();
  #isScheduled = false;
  /** The most streams that have waited since none did. */
  #passSize = 0;
  #turnBytes = 0;
  #last: { readonly parts: readonly string[]; readonly bytes: Buffer } | undefined;

  schedule(stream: Flushable): void {
    this.#waiting.add(stream);
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    setImmediate(() => this.#flush());
  }

  /** Consecutive streams usually send the same events, and then share one buffer. */
  join(parts: readonly string[]): Buffer {
    let last = this.#last;
    if (last?.parts.length !== parts.length || last.parts.some((part, i) => part !== parts[i]))
      last = { parts, bytes: Buffer.from(parts.join("")) };
    this.#last = last;
    this.#turnBytes += last.bytes.length;
    return last.bytes;
  }

  #flush(): void {
    this.#passSize = Math.max(this.#passSize, this.#waiting.size);
    this.#turnBytes = 0;
    const startedAt = performance.now();
    const limit = Math.min(
      streamsPerTurnMax,
      Math.max(streamsPerTurnMin, this.#passSize / turnsPerPass),
    );
    let count = 0;
    for (const stream of this.#waiting) {
      this.#waiting.delete(stream);
      stream.flush();
      if (++count >= limit || this.#turnBytes > bytesPerTurnMax) break;
    }
    const turnMs = count * Math.min(intervalMs, passMsMax / this.#passSize);
    const pauseMs = turnMs - (performance.now() - startedAt);
    if (this.#waiting.size === 0) this.#passSize = 0;
    if (pauseMs >= 1) setTimeout(() => this.#flush(), pauseMs).unref();
    else if (this.#waiting.size > 0) setImmediate(() => this.#flush());
    else this.#isScheduled = false;
  }
}
