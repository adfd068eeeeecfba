/**
 * Keeps connections from using the file descriptors that the engine needs. At the limit, a new
 * connection closes the longest idle HTTP connection. If none is idle, it uses a reserve, where a
 * probe, an HTTP request or a peer is served but a WebSocket client is refused.
 */
import type { EventEmitter } from "node:events";
import type { ServerResponse } from "node:http";
import type { Refusal } from "../../transport/refusal.ts";
import type { Protocol } from "../../transport/sockets.ts";
import { type DescriptorBudget, descriptorBudget } from "../resource-limits.ts";
import { sharedListener } from "./shared-listener.ts";

type Connection = EventEmitter & { readonly destroyed: boolean; destroy(): unknown };
type ConnectionBudget = Omit<DescriptorBudget, "engineFiles">;

export class ConnectionLimit {
  readonly #budget: ConnectionBudget;
  readonly #onReached: (connectionsMax: number) => void;
  /** HTTP connections between two requests, longest idle first. */
  readonly #idle = new Set<Connection>();
  readonly #httpConnections = new WeakSet<Connection>();
  readonly #longLivedCounts: Record<Protocol, number> = { client: 0, peer: 0 };
  #openCount = 0;
  /** Connections that were closed as idle, but have not emitted "close" yet. */
  #closingCount = 0;
  // All connections share these listeners, which saves about 100 bytes for each use.
  readonly #onClose = () => this.#openCount--;
  readonly #onLongLivedClose = {
    client: () => this.#longLivedCounts.client--,
    peer: () => this.#longLivedCounts.peer--,
  };
  readonly #onResponseFinish = sharedListener(({ req }: ServerResponse) => {
    // Node.js detaches the socket from a request that a stream helper has destroyed.
    if (req.socket) this.#markIdle(req.socket);
  });

  constructor(
    budget: ConnectionBudget = descriptorBudget(Number.POSITIVE_INFINITY),
    onReached: (connectionsMax: number) => void = () => undefined,
  ) {
    this.#budget = budget;
    this.#onReached = onReached;
  }

  /** Counts a new TCP connection. Returns false if the reserve is used up too. */
  add(socket: Connection): boolean {
    const { connectionsMax, reservedConnections } = this.#budget;
    this.#openCount += 1;
    socket.on("close", this.#onClose);
    if (this.#descriptorCount > connectionsMax) this.#onReached(connectionsMax);
    for (const idle of this.#idle) {
      if (this.#descriptorCount <= connectionsMax) break;
      this.#idle.delete(idle);
      this.#closingCount += 1;
      idle.once("close", () => this.#closingCount--).destroy();
    }
    return this.#descriptorCount <= connectionsMax + reservedConnections;
  }

  onHttpRequest(socket: Connection, response: ServerResponse): void {
    this.#idle.delete(socket);
    response.on("finish", this.#onResponseFinish);
  }

  /** Counts a connection that is never closed as idle, such as a WebSocket, or returns the reason to refuse it. */
  addLongLived(socket: Connection, protocol: Protocol): Refusal | undefined {
    const { connectionsMax } = this.#budget;
    const counts = this.#longLivedCounts;
    this.#idle.delete(socket);
    if (protocol === "client" && counts.client + 2 * counts.peer >= connectionsMax) {
      const problem = `the node is at its limit of ${connectionsMax} connections`;
      return { status: 503, code: "OVERLOADED", message: `${problem}; close unused clients` };
    }
    counts[protocol] += 1;
    socket.on("close", this.#onLongLivedClose[protocol]);
    return undefined;
  }

  #markIdle(socket: Connection): void {
    if (socket.destroyed) return;
    this.#idle.add(socket);
    if (this.#httpConnections.has(socket)) return;
    this.#httpConnections.add(socket);
    socket.on("close", () => this.#idle.delete(socket));
  }

  /** A connection from a peer counts twice, because this node also connects to that peer. */
  get #descriptorCount(): number {
    return this.#openCount - this.#closingCount + this.#longLivedCounts.peer;
  }
}
