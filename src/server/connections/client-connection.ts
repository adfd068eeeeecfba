/**
 * The server side of one client connection. The server stops reading requests while the client is
 * not reading responses. To bound memory, the server closes the connection with code 1013 after a
 * long pause or a large backlog. After an invalid frame, it closes with code 1002.
 */
import { type Failed, failed } from "../../core/base/failure.ts";
import type { RequestId } from "../../core/base/ids.ts";
import { NumberTable } from "../../core/base/number-table.ts";
import type { Result } from "../../core/commands.ts";
import type { Message } from "../../core/messages.ts";
import { decodeFrame, FrameWriter } from "../../core/protocol/codec.ts";
import { Outbox, type OutboxFlusher } from "../../transport/outbox.ts";
import type { Socket } from "../../transport/sockets.ts";

export const clientLimits = {
  /** Maximum number of concurrent requests per connection. */
  inFlightMax: 1024,
  /** The server stops reading requests while more response bytes than this are buffered. */
  pauseBytes: 8 << 20,
  /** The connection is closed if reading stays paused for longer than this. */
  pauseMsMax: 10_000,
  /** The server closes the connection at once if more response bytes than this are buffered. */
  bufferedBytesMax: 128 << 20,
};

export type ClientLimits = Readonly<typeof clientLimits>;

export interface ClientConnectionDeps {
  readonly socket: Socket;
  readonly flusher: OutboxFlusher;
  readonly limits: ClientLimits;
  /** Handles a message. Returns an error text if the message violates the protocol. */
  receive(message: Message): string | undefined;
  /** Called when the server closes the connection for a protocol violation or a slow reader. */
  onAbort(reason: string): void;
}

/** A result for a client. Its causal context is signed and sent separately, in `token`. */
export interface SignedResult {
  readonly result: Result;
  readonly token: Uint8Array | undefined;
}

const drainCheckIntervalMs = 20;

export class ClientConnection {
  readonly #deps: ClientConnectionDeps;
  readonly #outbox: Outbox;
  readonly #inFlightRequests = new NumberTable<true>();
  /** Polls the send buffer while reading is paused. */
  #drainTimer: NodeJS.Timeout | undefined;
  #pausedAt = 0;
  #isClosed = false;
  /** True if the client has subscribed to ring updates. */
  isWatchingRing = false;

  constructor(deps: ClientConnectionDeps) {
    this.#deps = deps;
    const { socket, flusher } = deps;
    const frame = new FrameWriter(socket.version);
    this.#outbox = new Outbox({ socket, flusher, frame, bytesMax: Number.POSITIVE_INFINITY });
  }

  get inFlightCount(): number {
    return this.#inFlightRequests.size;
  }

  /** Registers a request as in flight. Returns false if its ID is already in use. */
  beginRequest(request: RequestId): boolean {
    if (this.#inFlightRequests.get(request) !== undefined) return false;
    this.#inFlightRequests.add(request, true);
    return true;
  }

  respond(request: RequestId, { result, token }: SignedResult): void {
    this.#inFlightRequests.take(request);
    if (this.send({ kind: "result", request, result, token })) return;
    const tooLong = failed("INTERNAL", "the response exceeds the maximum frame size");
    this.refuse(request, tooLong);
  }

  /** Sends a failure response without changing the set of requests in flight. */
  refuse(request: RequestId, result: Failed): void {
    this.send({ kind: "result", request, result, token: undefined });
  }

  /** Queues a message for the client. Returns false if it exceeds the maximum frame size. */
  send(message: Message): boolean {
    if (this.#isClosed) return true;
    const isSent = this.#outbox.send(message);
    if (this.#outbox.bufferedBytes > this.#deps.limits.pauseBytes) this.#applyBackpressure();
    return isSent;
  }

  onMessage(bytes: Uint8Array): void {
    if (this.#isClosed) return;
    const frame = decodeFrame(bytes, this.#deps.socket.version);
    if (frame.kind === "invalid") {
      this.#abort(1002, `FRAME_INVALID at byte ${frame.at}: ${frame.why}`);
      return;
    }
    for (const reply of frame.rejections ?? []) this.send(reply);
    for (const message of frame.messages) {
      const reason = this.#deps.receive(message);
      if (reason !== undefined) this.#abort(1002, `FRAME_INVALID: ${reason}`);
      if (this.#isClosed) return;
    }
  }

  close(code: number, reason: string): void {
    this.#outbox.flush();
    this.markClosed();
    this.#deps.socket.close(code, reason);
  }

  /** Marks the connection as closed, so that later responses are dropped. */
  markClosed(): void {
    this.#isClosed = true;
    clearInterval(this.#drainTimer);
    this.#drainTimer = undefined;
    this.#inFlightRequests.clear();
  }

  #abort(code: number, reason: string): void {
    this.#deps.onAbort(reason);
    this.close(code, reason.slice(0, 120));
  }

  #applyBackpressure(): void {
    const { limits, socket } = this.#deps;
    const pendingBytes = this.#outbox.pendingBytes();
    if (pendingBytes > limits.bufferedBytesMax) this.#closeSlowReader(pendingBytes);
    else if (pendingBytes > limits.pauseBytes && this.#drainTimer === undefined) {
      socket.pause();
      this.#pausedAt = performance.now();
      this.#drainTimer = setInterval(() => this.#checkDrained(), drainCheckIntervalMs);
    }
  }

  #checkDrained(): void {
    const { limits, socket } = this.#deps;
    const pendingBytes = this.#outbox.pendingBytes();
    if (pendingBytes < limits.pauseBytes / 2) {
      clearInterval(this.#drainTimer);
      this.#drainTimer = undefined;
      socket.resume();
    } else if (performance.now() - this.#pausedAt > limits.pauseMsMax)
      this.#closeSlowReader(pendingBytes);
  }

  #closeSlowReader(pendingBytes: number): void {
    const reason = `slow reader: ${pendingBytes} bytes of responses were not read`;
    this.#deps.onAbort(reason);
    this.markClosed();
    this.#deps.socket.close(1013, reason);
  }
}
