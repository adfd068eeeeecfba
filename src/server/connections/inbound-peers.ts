/**
 * Tracks inbound peer connections. Only one process may use a node ID: a second one, such as one
 * started from a copied data directory, is refused while the first still responds.
 */
import type { NodeId } from "../../core/base/ids.ts";
import type { Lane } from "../../core/messages.ts";
import type { Hello } from "../../transport/handshake.ts";
import type { KeepAlive } from "../../transport/keep-alive.ts";
import type { Refusal } from "../../transport/refusal.ts";
import type { Socket } from "../../transport/sockets.ts";

const answerMs = 1_000;

interface Visitor {
  readonly started: number;
  /** The most recent hello. */
  hello: Hello;
  readonly sockets: Map<Lane, Socket>;
  isDoubted: boolean;
}

export class Visitors {
  readonly #keepAlive: KeepAlive;
  readonly #visitors = new Map<NodeId, Visitor>();

  constructor(keepAlive: KeepAlive) {
    this.#keepAlive = keepAlive;
  }

  /**
   * Refuses a second process with a connected node's ID. A restarted node can reconnect before its
   * old connections time out, so those are probed and closed if dead.
   */
  refusalOf({ node, started }: Hello): Refusal | undefined {
    const visitor = this.#visitors.get(node);
    if (visitor === undefined || visitor.started === started) return undefined;
    this.#doubt(visitor);
    const message =
      `another process is connected as node ${node}, started ${visitor.started}: ` +
      "check for a node running on a copy of its data directory";
    return { status: 409, code: "NODE_ID_IN_USE", message };
  }

  add(hello: Hello, socket: Socket): void {
    const { node, started, lane } = hello;
    let visitor = this.#visitors.get(node);
    if (visitor?.started !== started) {
      visitor = { started, hello, sockets: new Map(), isDoubted: false };
      this.#visitors.set(node, visitor);
    }
    visitor.hello = hello;
    // A peer reconnects only after abandoning its previous connection on this lane.
    visitor.sockets.get(lane)?.terminate();
    visitor.sockets.set(lane, socket);
    this.#keepAlive.add(socket);
  }

  delete({ node, lane }: Hello, socket: Socket): void {
    this.#keepAlive.delete(socket);
    const visitor = this.#visitors.get(node);
    if (visitor?.sockets.get(lane) !== socket) return;
    visitor.sockets.delete(lane);
    if (visitor.sockets.size === 0) this.#visitors.delete(node);
  }

  /** Closes connections that would now be refused. The peer learns the reason on reconnecting. */
  judgeAgain(refusalOf: (hello: Hello, version: number) => Refusal | undefined): void {
    for (const { hello, sockets } of this.#visitors.values()) {
      for (const socket of sockets.values()) {
        const refusal = refusalOf(hello, socket.version);
        if (refusal !== undefined) socket.close(1008, refusal.code);
      }
    }
  }

  close(): void {
    for (const { sockets } of this.#visitors.values()) {
      for (const socket of sockets.values()) socket.close(1001, "the node is shutting down");
    }
  }

  #doubt(visitor: Visitor): void {
    if (visitor.isDoubted) return;
    visitor.isDoubted = true;
    for (const socket of visitor.sockets.values()) socket.probe();
    const timer = setTimeout(() => {
      visitor.isDoubted = false;
      for (const socket of visitor.sockets.values()) if (!socket.probe()) socket.terminate();
    }, answerMs);
    timer.unref();
  }
}
