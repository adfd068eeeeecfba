/**
 * A multiplexed connection to one node. Requests made in one event-loop turn are sent together, and
 * replies to cancelled requests are dropped. The connection becomes usable only after the node has
 * sent its ring, so no request can reach the wrong cluster.
 */

import { assert } from "../../native-free-engine/base/assert.ts";
import { failed } from "../core/base/failure.ts";
import { deadlineMsMax } from "../core/base/limits.ts";
import { NumberTable } from "../core/base/number-table.ts";
import type { Command, Result } from "../core/commands.ts";
import type { ClientMessage, Message } from "../core/messages.ts";
import { decodeFrame, FrameWriter } from "../core/protocol/codec.ts";
import { versionRequiredByCommand } from "../core/protocol/extensions.ts";
import type { RingState } from "../core/ring/ring-state.ts";
import type { KeepAlive } from "../transport/keep-alive.ts";
import { type DialTls, dial, type Socket } from "../transport/sockets.ts";
import { Window } from "./request-window.ts";

export interface Answer {
  readonly result: Result;
  readonly token: Uint8Array | undefined;
}

/** Callbacks of one request. At most one of them is called, once. */
export interface Waiter {
  answered(answer: Answer): void;
  /** The connection closed before the reply. The node may have executed the request. */
  lost(why: string): void;
}

export interface ConnectionParts {
  readonly headers: Readonly<Record<string, string>>;
  readonly tls: DialTls | undefined;
  readonly keepAlive: KeepAlive;
  /** `code` is the node's error code or TLS_FAILED, and undefined for a network failure. */
  closed(why: string, code: string | undefined): void;
  ringNews(connection: Connection, state: RingState, down: readonly number[]): void;
}

/** The connection accepts no requests while more bytes than this are unsent. */
const bufferedBytesMax = 8 << 20;
/** The latency estimate of an unused node decays, so that routing eventually tries it again. */
const forgetMs = 1_000;

export class Connection {
  readonly address: string;
  readonly #parts: ConnectionParts;
  readonly #waiters = new NumberTable<Waiter>();
  /** Replaced when the connection opens and its protocol version is known. */
  #frame = new FrameWriter();
  readonly #socket: Socket;
  readonly #window = new Window();
  #last = 0;
  #isFlushDue = false;
  #isOpen = false;
  #isClosed = false;
  #isWelcome = false;
  /** The node announced its shutdown or is no longer a member. */
  #isLeaving = false;
  #isRetired = false;
  #latencyMs = 1;
  #tookAt = performance.now();
  #openedAt = 0;
  #distanceMs = Number.POSITIVE_INFINITY;
  heardAt = 0;
  avoidUntil = 0;

  constructor(address: string, parts: ConnectionParts) {
    this.address = address;
    this.#parts = parts;
    this.#socket = dial({
      address,
      protocol: "client",
      headers: parts.headers,
      tls: parts.tls,
      onOpen: () => {
        this.#isOpen = true;
        this.#frame = new FrameWriter(this.#socket.version);
        this.#openedAt = performance.now();
        parts.keepAlive.add(this.#socket);
        this.#queue({ kind: "watch-ring" });
      },
      onMessage: (bytes) => this.#receive(bytes),
      onClose: (why, code) => this.#closed(why, code),
    });
  }

  /** Whether the node is serving requests, regardless of load. */
  get isUp(): boolean {
    return this.#isWelcome && !this.#isClosed && !this.#isLeaving;
  }

  get isUsable(): boolean {
    if (!this.isUp || this.#waiters.size >= this.#window.size) return false;
    return this.#socket.bufferedBytes + this.#frame.bufferedBytes <= bufferedBytesMax;
  }

  /** Moving average of the reply latency, but at least `minRoundTripMs`. */
  get latencyMs(): number {
    const isFar = this.#distanceMs > this.#latencyMs && Number.isFinite(this.#distanceMs);
    return isFar ? this.#distanceMs : this.#latencyMs;
  }

  /** The fastest reply seen, as an estimate of network distance. */
  get distanceMs(): number {
    return this.#distanceMs;
  }

  /** Estimates the latency of one more request, for routing. */
  costAt(now: number): number {
    const age = Math.max(0, now - this.#tookAt) / forgetMs;
    const latencyMs = age < 1 ? this.#latencyMs : this.#latencyMs * 2 ** -age;
    return latencyMs * (1 + this.#waiters.size);
  }

  /** Returns the request ID, which `cancel` takes. */
  send(command: Command, token: Uint8Array | undefined, waiter: Waiter): number {
    this.#last = (this.#last % 0xffffffff) + 1;
    const request = this.#last;
    if (versionRequiredByCommand(command) <= this.#frame.version) {
      this.#queue({ kind: "request", request, command, token });
    } else {
      // The node was rolled back while the cluster protocol rose. The call tries another node.
      const result = failed("NOT_READY", `${this.address} runs an older Everwrite; upgrade it`);
      setImmediate(() => this.#take({ kind: "result", request, result, token: undefined }));
    }
    this.#waiters.add(request, waiter);
    return request;
  }

  forget(request: number): void {
    this.#waiters.take(request);
    this.#closeWhenIdle();
  }

  waited(now: number, ms: number, timeoutMs: number): void {
    this.#window.waited(now, ms, timeoutMs);
  }

  took(ms: number): void {
    this.#latencyMs += 0.1 * (Math.min(ms, deadlineMsMax) - this.#latencyMs);
    this.#distanceMs = Math.min(this.#distanceMs, ms);
    this.#tookAt = performance.now();
  }

  /** Stops accepting requests and closes after the pending ones finish. */
  retire(): void {
    this.#isLeaving = true;
    this.#isRetired = true;
    this.#closeWhenIdle();
  }

  close(): void {
    this.#flush();
    this.#socket.close(1000, "the client closed");
  }

  /** Closes immediately after a protocol violation or a cluster ID mismatch. */
  refuse(why: string): void {
    this.#socket.close(1002, "protocol error or wrong cluster");
    this.#closed(why);
  }

  #closeWhenIdle(): void {
    if (this.#isRetired && !this.#isClosed && this.#waiters.size === 0) this.close();
  }

  #queue(message: ClientMessage): void {
    const isAdded = this.#frame.add(message);
    assert(isAdded, "a validated request must fit in a frame");
    if (this.#isFlushDue) return;
    this.#isFlushDue = true;
    setImmediate(() => this.#flush());
  }

  #flush(): void {
    this.#isFlushDue = false;
    if (this.#isClosed || !this.#isOpen) return;
    for (const bytes of this.#frame.take()) this.#socket.send(bytes);
  }

  #receive(bytes: Uint8Array): void {
    this.heardAt = performance.now();
    const frame = decodeFrame(bytes, this.#socket.version);
    if (frame.kind === "invalid") {
      this.refuse(`${this.address} sent a malformed frame: ${frame.why}`);
      return;
    }
    for (const message of frame.messages) {
      this.#take(message);
      if (this.#isClosed) return;
    }
  }

  #take(message: Message): void {
    switch (message.kind) {
      case "result": {
        this.#waiters.take(message.request)?.answered(message);
        this.#closeWhenIdle();
        break;
      }
      case "ring-news":
        this.#isWelcome = true;
        this.#distanceMs = Math.min(this.#distanceMs, performance.now() - this.#openedAt);
        this.#parts.ringNews(this, message.state, message.down);
        break;
      case "go-away":
        this.#isLeaving = true;
        break;
      default:
        this.refuse(`${this.address} sent an unexpected ${message.kind} message`);
    }
  }

  #closed(why: string, code?: string): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#parts.keepAlive.delete(this.#socket);
    const waiters = this.#waiters.keys().map((request) => this.#waiters.take(request));
    this.#parts.closed(why, code);
    for (const waiter of waiters) waiter?.lost(why);
  }
}
