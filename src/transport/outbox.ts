/**
 * Batches a connection's outgoing messages. Each is encoded immediately into a frame, which is sent
 * when full or at the end of the event-loop turn. Messages over the buffer limit are dropped and
 * counted.
 */

import { setImmediate } from "../../native-free-engine/base/real-timers.ts";
import { frameBytesTarget } from "../core/base/limits.ts";
import type { Message } from "../core/messages.ts";
import type { FrameWriter } from "../core/protocol/codec.ts";
import type { Socket } from "./sockets.ts";

/** Flushes all pending outboxes from one `setImmediate` callback. */
export class OutboxFlusher {
  #scheduledOutboxes: Outbox[] = [];
  #beforeFlush: (() => void)[] = [];
  #isScheduled = false;
  readonly #flushAll = (): void => {
    for (const action of this.#beforeFlush) action();
    this.#beforeFlush = [];
    this.#isScheduled = false;
    const scheduled = this.#scheduledOutboxes;
    this.#scheduledOutboxes = [];
    for (const outbox of scheduled) outbox.flush();
  };

  schedule(outbox: Outbox): void {
    this.#scheduledOutboxes.push(outbox);
    this.#scheduleFlush();
  }

  /** Runs `action` just before the next flush, which includes the messages that it sends. */
  beforeFlush(action: () => void): void {
    this.#beforeFlush.push(action);
    this.#scheduleFlush();
  }

  #scheduleFlush(): void {
    if (!this.#isScheduled) setImmediate(this.#flushAll);
    this.#isScheduled = true;
  }
}

export interface OutboxDeps {
  readonly flusher: OutboxFlusher;
  readonly socket: Socket;
  /** Limit on unsent bytes in the socket and current frame. Above it, messages are dropped. */
  readonly bytesMax: number;
  readonly frame: FrameWriter;
}

export class Outbox {
  readonly #deps: OutboxDeps;
  #isFlushScheduled = false;
  #bufferedBytes = 0;
  #droppedCount = 0;

  constructor(deps: OutboxDeps) {
    this.#deps = deps;
  }

  /** A cached copy of `socket.bufferedBytes`, which `flush` and `pendingBytes` refresh. */
  get bufferedBytes(): number {
    return this.#bufferedBytes;
  }

  get droppedCount(): number {
    return this.#droppedCount;
  }

  /** Returns false if the message was dropped: the buffer is full or the message is too large. */
  send(message: Message): boolean {
    const { frame, flusher, bytesMax } = this.#deps;
    const isFull =
      this.#bufferedBytes + frame.bufferedBytes > bytesMax && this.pendingBytes() > bytesMax;
    if (isFull || !frame.add(message)) {
      this.#droppedCount += 1;
      return false;
    }
    if (frame.bufferedBytes >= frameBytesTarget) this.flush();
    else if (!this.#isFlushScheduled) {
      this.#isFlushScheduled = true;
      flusher.schedule(this);
    }
    return true;
  }

  /** Returns the unsent bytes in the socket buffer and in the frame that is being filled. */
  pendingBytes(): number {
    this.#bufferedBytes = this.#deps.socket.bufferedBytes;
    return this.#bufferedBytes + this.#deps.frame.bufferedBytes;
  }

  flush(): void {
    this.#isFlushScheduled = false;
    const { frame, socket } = this.#deps;
    if (frame.bufferedBytes === 0) return;
    for (const bytes of frame.take()) socket.send(bytes);
    this.#bufferedBytes = socket.bufferedBytes;
  }
}
