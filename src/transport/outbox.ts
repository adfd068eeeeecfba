/**
 * Batches a connection's outgoing messages. Each is encoded immediately into a frame, which is sent
 * when full or at the end of the event-loop turn. Messages over the buffer limit are dropped and
 * counted.
 */
import { frameBytesTarget } from "../core/base/limits.ts";
import type { Message } from "../core/messages.ts";
import type { FrameWriter } from "../core/protocol/codec.ts";
import type { Socket } from "./sockets.ts";

/** Flushes all pending outboxes from one `setImmediate` callback. */
export class Turn {
  #due: Outbox[] = [];
  readonly #end = (): void => {
    const due = this.#due;
    this.#due = [];
    for (const outbox of due) outbox.flush();
  };

  add(outbox: Outbox): void {
    if (this.#due.length === 0) setImmediate(this.#end);
    this.#due.push(outbox);
  }
}

export interface OutboxParts {
  readonly turn: Turn;
  readonly socket: Socket;
  /** Limit on buffered bytes, including the open frame. One message may overshoot it. */
  readonly bytesMax: number;
  readonly frame: FrameWriter;
}

export class Outbox {
  readonly #parts: OutboxParts;
  #isDue = false;
  #buffered = 0;
  #dropped = 0;

  constructor(parts: OutboxParts) {
    this.#parts = parts;
  }

  /** The socket's buffered bytes as of the last flush or `pendingBytes` call. Cheap to read. */
  get buffered(): number {
    return this.#buffered;
  }

  get dropped(): number {
    return this.#dropped;
  }

  /** Returns false if the message was dropped: the buffer is full or the message is too large. */
  send(message: Message): boolean {
    const { frame, turn, bytesMax } = this.#parts;
    if (this.#buffered + frame.bytesHeld > bytesMax && this.waiting() > bytesMax) {
      this.#dropped += 1;
      return false;
    }
    if (!frame.add(message)) {
      this.#dropped += 1;
      return false;
    }
    if (frame.bytesHeld >= frameBytesTarget) this.flush();
    else if (!this.#isDue) {
      this.#isDue = true;
      turn.add(this);
    }
    return true;
  }

  /** The bytes currently in the socket buffer and the open frame. */
  waiting(): number {
    this.#buffered = this.#parts.socket.bufferedBytes;
    return this.#buffered + this.#parts.frame.bytesHeld;
  }

  flush(): void {
    this.#isDue = false;
    const { frame, socket } = this.#parts;
    if (frame.bytesHeld === 0) return;
    for (const bytes of frame.take()) socket.send(bytes);
    this.#buffered = socket.bufferedBytes;
  }
}
