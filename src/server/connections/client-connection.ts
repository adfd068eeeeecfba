/**
 * The server side of one client connection. Reading pauses while the client does not read its
 * responses. To bound memory, a long pause or a large backlog closes the connection with code 1013.
 * An invalid frame closes it with code 1002.
 */
import { type Failed, failed } from "../../core/base/failure.ts";
import type { RequestId } from "../../core/base/ids.ts";
import { NumberTable } from "../../core/base/number-table.ts";
import type { Result } from "../../core/commands.ts";
import type { Message } from "../../core/messages.ts";
import { decodeFrame, FrameWriter } from "../../core/protocol/codec.ts";
import { Outbox, type Turn } from "../../transport/outbox.ts";
import type { Socket } from "../../transport/sockets.ts";

export interface ClientLimits {
  /** Concurrent requests per connection. */
  readonly inFlightMax: number;
  /** Buffered response bytes above which the server stops reading requests. */
  readonly pauseBytes: number;
  /** The connection is closed if reading stays paused for longer than this. */
  readonly pauseMsMax: number;
  readonly bufferedBytesMax: number;
}

export const clientLimits: ClientLimits = {
  inFlightMax: 1024,
  pauseBytes: 8 << 20,
  pauseMsMax: 10_000,
  bufferedBytesMax: 128 << 20,
};

export interface ClientLinkParts {
  readonly socket: Socket;
  readonly turn: Turn;
  readonly limits: ClientLimits;
  /** Handles a message. Returns a description if the message violates the protocol. */
  receive(message: Message): string | undefined;
  /** Called when the server closes the connection for a protocol violation or a slow reader. */
  onEnd(why: string): void;
}

/** A result with its causal context moved into the signed `token`. */
export interface Sent {
  readonly result: Result;
  readonly token: Uint8Array | undefined;
}

const lookMs = 20;

export class ClientLink {
  readonly #parts: ClientLinkParts;
  readonly #outbox: Outbox;
  readonly #inFlight = new NumberTable<true>();
  /** Polls the send buffer while reading is paused. */
  #timer: NodeJS.Timeout | undefined;
  #pausedAt = 0;
  #isClosed = false;
  isWatching = false;

  constructor(parts: ClientLinkParts) {
    this.#parts = parts;
    const { socket, turn } = parts;
    const bytesMax = Number.POSITIVE_INFINITY;
    this.#outbox = new Outbox({ socket, turn, bytesMax, frame: new FrameWriter(socket.version) });
  }

  get inFlight(): number {
    return this.#inFlight.size;
  }

  /** Returns false if the request ID is already in flight. */
  begin(request: RequestId): boolean {
    if (this.#inFlight.get(request) !== undefined) return false;
    this.#inFlight.add(request, true);
    return true;
  }

  answer(request: RequestId, { result, token }: Sent): void {
    this.#inFlight.take(request);
    if (this.send({ kind: "result", request, result, token })) return;
    const tooLong = failed("INTERNAL", "the response exceeds the maximum frame size");
    this.refuse(request, tooLong);
  }

  /** Fails a request that was not registered with `beginRequest`. */
  refuse(request: RequestId, result: Failed): void {
    this.send({ kind: "result", request, result, token: undefined });
  }

  /** Returns false if the message exceeds the maximum frame size. */
  send(message: Message): boolean {
    if (this.#isClosed) return true;
    const isSent = this.#outbox.send(message);
    if (this.#outbox.buffered > this.#parts.limits.pauseBytes) this.#hold();
    return isSent;
  }

  onMessage(bytes: Uint8Array): void {
    if (this.#isClosed) return;
    const frame = decodeFrame(bytes, this.#parts.socket.version);
    if (frame.kind === "invalid") {
      this.#end(1002, `FRAME_INVALID at byte ${frame.at}: ${frame.why}`);
      return;
    }
    for (const reply of frame.rejections ?? []) this.send(reply);
    for (const message of frame.messages) {
      const why = this.#parts.receive(message);
      if (why !== undefined) this.#end(1002, `FRAME_INVALID: ${why}`);
      if (this.#isClosed) return;
    }
  }

  close(code: number, reason: string): void {
    this.#outbox.flush();
    this.closed();
    this.#parts.socket.close(code, reason);
  }

  /** Later results are dropped. */
  closed(): void {
    this.#isClosed = true;
    clearInterval(this.#timer);
    this.#timer = undefined;
    this.#inFlight.clear();
  }

  #end(code: number, why: string): void {
    this.#parts.onEnd(why);
    this.close(code, why.slice(0, 120));
  }

  #hold(): void {
    const { limits, socket } = this.#parts;
    const waiting = this.#outbox.waiting();
    if (waiting > limits.bufferedBytesMax) this.#sendAway(waiting);
    else if (waiting > limits.pauseBytes && this.#timer === undefined) {
      socket.pause();
      this.#pausedAt = performance.now();
      this.#timer = setInterval(() => this.#look(), lookMs);
    }
  }

  #look(): void {
    const { limits, socket } = this.#parts;
    const waiting = this.#outbox.waiting();
    if (waiting < limits.pauseBytes / 2) {
      clearInterval(this.#timer);
      this.#timer = undefined;
      socket.resume();
    } else if (performance.now() - this.#pausedAt > limits.pauseMsMax) this.#sendAway(waiting);
  }

  #sendAway(waiting: number): void {
    const why = `slow reader: ${waiting} bytes of responses were not read`;
    this.#parts.onEnd(why);
    this.closed();
    this.#parts.socket.close(1013, why);
  }
}
