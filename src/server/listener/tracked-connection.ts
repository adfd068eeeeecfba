/** Tells a port's limits how far a connection has come. */
import type { Socket } from "node:net";
import type { Refusal } from "../../transport/refusal.ts";
import type { ConnectionSource } from "../auth/authenticator.ts";
import type { ConnectionLimit } from "./connection-limit.ts";
import type { HandshakeLimiter } from "./handshake-limiter.ts";
import type { PendingConnections } from "./pending-connections.ts";

export interface TrackedConnection extends ConnectionSource {
  /** Records a served request: the handshake does not count towards the rate limit. */
  markServed(): void;
  /** Like `markServed`, and also lifts the limits on unauthenticated connections. */
  markAuthenticated(): void;
  /** Counts the connection as a client that stays open, or returns the reason to refuse that. */
  keepOpen(): Refusal | undefined;
}

interface PortLimits {
  readonly pending: PendingConnections;
  readonly limiter: HandshakeLimiter;
  readonly connectionLimit: ConnectionLimit;
}

/** A class, because closures would add about 400 bytes to each open connection. */
export class PortConnection implements TrackedConnection {
  readonly remote: string;
  readonly presented: ConnectionSource["presented"];
  readonly #limits: PortLimits;
  readonly #socket: Socket;
  readonly #idleTimeoutMs: number;
  /** Undefined once the connection has authenticated. */
  #pendingId: string | undefined;
  #isServed = false;

  constructor(
    limits: PortLimits,
    socket: Socket,
    { remote, presented }: ConnectionSource,
    pendingId: string,
    idleTimeoutMs: number,
  ) {
    this.remote = remote;
    this.presented = presented;
    this.#limits = limits;
    this.#socket = socket;
    this.#pendingId = pendingId;
    this.#idleTimeoutMs = idleTimeoutMs;
  }

  markServed(): void {
    if (this.#pendingId === undefined) return;
    this.#limits.pending.extend(this.#pendingId, this.#idleTimeoutMs);
    this.#refundOnce();
  }

  markAuthenticated(): void {
    if (this.#pendingId === undefined) return;
    this.#limits.pending.deleteAndRaiseCap(this.#pendingId);
    this.#pendingId = undefined;
    this.#refundOnce();
  }

  keepOpen(): Refusal | undefined {
    return this.#limits.connectionLimit.addLongLived(this.#socket, "client");
  }

  #refundOnce(): void {
    if (this.#isServed) return;
    this.#isServed = true;
    this.#limits.limiter.refund();
  }
}
