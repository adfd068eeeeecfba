/**
 * One outbound connection to a peer, reconnected with jittered exponential backoff. Messages are
 * dropped while it is down: the protocol retries, and a queue would grow without bound.
 *
 * Messages are queued briefly before the first connection, because a node that has just joined is
 * sent requests a few milliseconds before it accepts connections.
 */

import { protocolVersionMax } from "../../core/base/protocol-version.ts";
import type { Message } from "../../core/messages.ts";
import type { FrameWriter } from "../../core/protocol/codec.ts";
import { addressHeader } from "../../transport/handshake.ts";
import type { KeepAlive } from "../../transport/keep-alive.ts";
import { Outbox, type Turn } from "../../transport/outbox.ts";
import { type DialTls, dial, type Headers, type Socket } from "../../transport/sockets.ts";
import type { Proof } from "../auth/peer-proof.ts";

export interface LaneParts {
  readonly address: string;
  /** This node's advertised address. */
  readonly ownAddress: string;
  readonly bytesMax: number;
  readonly turn: Turn;
  readonly keepAlive: KeepAlive;
  tls(): DialTls | undefined;
  hello(): Headers;
  /** `clockOffsetMs` is the peer's clock minus the local clock, learned from a refusal. */
  prove(hello: Headers, ahead: number): Proof;
  now(): number;
  /** The oldest protocol version that the peer may select. */
  versionMin(): number;
  newFrame(version: number): FrameWriter;
  /** Called when the connection or an attempt fails. `code` is set if the peer refused. */
  onDown(why: string, code: string | undefined): void;
  onUp(headers: Readonly<Record<string, unknown>>): void;
}

/** Messages queued before the protocol version is known. `sizer` only measures their size. */
interface EarlyMessages {
  readonly messages: Message[];
  readonly sizer: FrameWriter;
}

const pauseMsMin = 20;
const pauseMsMax = 2_000;
/** A connection that lasts this long resets the backoff. */
const goodMs = 1_000;
/** How long messages stay queued for the first connection. */
const earlyMsMax = 2_000;

export class LaneLink {
  readonly #parts: LaneParts;
  #socket: Socket | undefined;
  #outbox: Outbox | undefined;
  /** Undefined once the first connection has opened or the queue was discarded. */
  #early: EarlyMessages | undefined;
  readonly #earlyUntil = performance.now() + earlyMsMax;
  #timer: NodeJS.Timeout | undefined;
  #pauseMs = pauseMsMin;
  #ahead = 0;
  #dialledAt = 0;
  #dropped = 0;
  #isClosed = false;

  constructor(parts: LaneParts) {
    this.#parts = parts;
    this.#early = { messages: [], sizer: parts.newFrame(protocolVersionMax) };
    this.#dial();
  }

  get isUp(): boolean {
    return this.#outbox !== undefined;
  }

  get dropped(): number {
    return this.#dropped + (this.#outbox?.dropped ?? 0);
  }

  send(message: Message): void {
    if (this.#outbox !== undefined) this.#outbox.send(message);
    else if (!this.#waits(message)) this.#dropped += 1;
  }

  /** Skips the remaining backoff, unless the last attempt was under `backoffMsMin` ago. */
  hurry(): void {
    if (this.#timer === undefined || performance.now() - this.#dialledAt < pauseMsMin) return;
    clearTimeout(this.#timer);
    this.#dial();
  }

  flush(): void {
    this.#outbox?.flush();
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#timer);
    this.#outbox?.flush();
    this.#socket?.close(1001, "the node is shutting down");
  }

  #waits(message: Message): boolean {
    const early = this.#early;
    if (early === undefined || early.sizer.bytesHeld >= this.#parts.bytesMax) return false;
    if (!early.sizer.add(message)) return false;
    early.messages.push(message);
    return true;
  }

  #dial(): void {
    this.#timer = undefined;
    this.#dialledAt = performance.now();
    const { address, keepAlive, turn, bytesMax, now } = this.#parts;
    const hello = this.#parts.hello();
    const proof = this.#parts.prove(hello, this.#ahead);
    const socket = dial({
      address,
      protocol: "peer",
      versionMin: this.#parts.versionMin(),
      tls: this.#parts.tls(),
      headers: { ...hello, [addressHeader]: this.#parts.ownAddress, ...proof.headers },
      onOpen: (headers) => {
        if (this.#isClosed) return;
        if (!proof.isAnswered(headers)) {
          socket.close(1008, "PEER_AUTH_FAILED");
          this.#lost(`${address} did not prove that it knows the peer secret`, "PEER_AUTH_FAILED");
          return;
        }
        const frame = this.#parts.newFrame(socket.version);
        for (const message of this.#early?.messages ?? []) frame.add(message);
        this.#early = undefined;
        this.#outbox = new Outbox({ turn, socket, bytesMax, frame });
        this.#outbox.flush();
        keepAlive.add(socket);
        this.#parts.onUp(headers);
      },
      // The peer sends only on its own outbound connections.
      onMessage: () => undefined,
      onClose: (why, code, clock) => {
        if (clock !== undefined) this.#ahead = clock - now();
        keepAlive.delete(socket);
        if (this.#socket === socket) this.#lost(why, code);
      },
    });
    this.#socket = socket;
  }

  #lost(why: string, code: string | undefined): void {
    this.#dropped += this.#outbox?.dropped ?? 0;
    const wasGood = this.isUp && performance.now() - this.#dialledAt > goodMs;
    this.#outbox = undefined;
    this.#socket = undefined;
    // Keep the queue only while the peer reports that it is starting.
    if (code !== "NOT_READY" || performance.now() > this.#earlyUntil) this.#early = undefined;
    if (this.#isClosed) return;
    this.#pauseMs = wasGood ? pauseMsMin : Math.min(pauseMsMax, 2 * this.#pauseMs);
    const pause = this.#pauseMs * (0.5 + Math.random() / 2);
    this.#timer = setTimeout(() => this.#dial(), pause);
    this.#parts.onDown(why, code);
  }
}
