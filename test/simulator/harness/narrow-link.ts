/**
 * A link of limited bandwidth. As with TCP, each connection delivers in order and drops nothing, and
 * the connections that have data share the bandwidth equally.
 */
import type { Timeline } from "./timeline.ts";

interface QueuedFrame {
  bytesLeft: number;
  deliver(): void;
}

export class NarrowLink {
  readonly #timeline: Timeline;
  /** The queue of each connection that has data. */
  readonly #queues = new Map<string, QueuedFrame[]>();
  readonly #bytesPerMs: number;
  #updatedAt = 0;
  /** Identifies the current timer, because the timeline cannot cancel earlier ones. */
  #timer = 0;

  constructor(timeline: Timeline, bytesPerMs: number) {
    this.#timeline = timeline;
    this.#bytesPerMs = bytesPerMs;
  }

  send(connection: string, bytes: number, deliver: () => void): void {
    this.#transmit();
    const queue = this.#queues.get(connection) ?? [];
    queue.push({ bytesLeft: bytes, deliver });
    this.#queues.set(connection, queue);
    this.#scheduleNext();
  }

  /** The time that the queued frames need. */
  get backlogMs(): number {
    this.#transmit();
    const frames = [...this.#queues.values()].flat();
    return frames.reduce((sum, { bytesLeft }) => sum + bytesLeft, 0) / this.#bytesPerMs;
  }

  /** Delivers every queued frame at once. */
  flush(): void {
    const frames = [...this.#queues.values()].flat();
    this.discard();
    for (const frame of frames) frame.deliver();
  }

  discard(): void {
    this.#queues.clear();
    this.#timer += 1;
  }

  #transmit(): void {
    const { now } = this.#timeline;
    const share = ((now - this.#updatedAt) * this.#bytesPerMs) / this.#queues.size;
    for (const [first] of this.#queues.values()) first!.bytesLeft -= share;
    this.#updatedAt = now;
  }

  #scheduleNext(): void {
    if (this.#queues.size === 0) return;
    const [connection, queue] = [...this.#queues].reduce((a, b) =>
      b[1][0]!.bytesLeft < a[1][0]!.bytesLeft ? b : a,
    );
    const timer = ++this.#timer;
    this.#timeline.afterSync((queue[0]!.bytesLeft * this.#queues.size) / this.#bytesPerMs, () => {
      if (timer !== this.#timer) return;
      this.#transmit();
      const frame = queue.shift()!;
      if (queue.length === 0) this.#queues.delete(connection);
      this.#scheduleNext();
      frame.deliver();
    });
  }
}
