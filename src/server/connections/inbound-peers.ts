/**
 * Tracks inbound peer connections. Only one process may use a node ID. While that process responds,
 * any other process with the ID is refused, such as one started from a copied data directory.
 */

import { setTimeout } from "../../../native-free-engine/base/real-timers.ts";
import type { NodeId } from "../../core/base/ids.ts";
import type { Lane } from "../../core/messages.ts";
import type { Hello } from "../../transport/handshake.ts";
import type { KeepAlive } from "../../transport/keep-alive.ts";
import type { Refusal } from "../../transport/refusal.ts";
import type { Socket } from "../../transport/sockets.ts";

const probeTimeoutMs = 1_000;

interface InboundPeer {
  readonly startedAt: number;
  /** The handshake data of the peer's most recent connection. */
  hello: Hello;
  readonly sockets: Map<Lane, Socket>;
  isProbing: boolean;
}

export class InboundPeers {
  readonly #keepAlive: KeepAlive;
  readonly #peers = new Map<NodeId, InboundPeer>();

  constructor(keepAlive: KeepAlive) {
    this.#keepAlive = keepAlive;
  }

  /**
   * Refuses a connection if another process is connected with the same node ID. The node may just
   * have restarted, so its old connections are pinged, and closed if they do not respond.
   */
  checkDuplicate({ node, started }: Hello): Refusal | undefined {
    const peer = this.#peers.get(node);
    if (peer === undefined || peer.startedAt === started) return undefined;
    this.#closeIfUnresponsive(peer);
    const message =
      `another process is connected as node ${node}, started ${peer.startedAt}: ` +
      "check for a node running on a copy of its data directory";
    return { status: 409, code: "NODE_ID_IN_USE", message };
  }

  add(hello: Hello, socket: Socket): void {
    const { node, started: startedAt, lane } = hello;
    let peer = this.#peers.get(node);
    if (peer?.startedAt !== startedAt) {
      peer = { startedAt, hello, sockets: new Map(), isProbing: false };
      this.#peers.set(node, peer);
    }
    peer.hello = hello;
    // A peer has one connection per lane (control, data or bulk). Close the one being replaced.
    peer.sockets.get(lane)?.terminate();
    peer.sockets.set(lane, socket);
    this.#keepAlive.add(socket);
  }

  delete({ node, lane }: Hello, socket: Socket): void {
    this.#keepAlive.delete(socket);
    const peer = this.#peers.get(node);
    if (peer?.sockets.get(lane) !== socket) return;
    peer.sockets.delete(lane);
    if (peer.sockets.size === 0) this.#peers.delete(node);
  }

  /** Closes the connections that fail `check`. The peer gets the full error when it reconnects. */
  revalidate(check: (hello: Hello, socket: Socket) => Refusal | undefined): void {
    for (const { hello, sockets } of this.#peers.values()) {
      for (const socket of sockets.values()) {
        const refusal = check(hello, socket);
        if (refusal !== undefined) socket.close(1008, refusal.code);
      }
    }
  }

  close(): void {
    for (const { sockets } of this.#peers.values()) {
      for (const socket of sockets.values()) socket.close(1001, "the node is shutting down");
    }
  }

  #closeIfUnresponsive(peer: InboundPeer): void {
    if (peer.isProbing) return;
    peer.isProbing = true;
    for (const socket of peer.sockets.values()) socket.probe();
    const timer = setTimeout(() => {
      peer.isProbing = false;
      for (const socket of peer.sockets.values()) if (!socket.probe()) socket.terminate();
    }, probeTimeoutMs);
    timer.unref();
  }
}
