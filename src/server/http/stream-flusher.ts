/**
 * Paces the socket writes of event streams. A write costs far more than an event, so the more streams
 * have events, the more events each write carries.
 */
import { setImmediate, setTimeout } from "../../../native-free-engine/base/real-timers.ts";

interface Flushable {
  flush(): void;
}

/** Limits on one turn of the event loop. */
const streamsPerTurnMax = 128;
const bytesPerTurnMax = 4 << 20;
const pauseMsPerStream = 0.2;
/** Limit on the pauses of one pass over the waiting streams. */
const pauseMsPerPassMax = 80;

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
    let count = 0;
    for (const stream of this.#waiting) {
      this.#waiting.delete(stream);
      stream.flush();
      if (++count === streamsPerTurnMax || this.#turnBytes > bytesPerTurnMax) break;
    }
    const pauseMs = count * Math.min(pauseMsPerStream, pauseMsPerPassMax / this.#passSize);
    if (this.#waiting.size === 0) this.#passSize = 0;
    if (pauseMs >= 1) setTimeout(() => this.#flush(), pauseMs).unref();
    else if (this.#waiting.size > 0) setImmediate(() => this.#flush());
    else this.#isScheduled = false;
  }
}
