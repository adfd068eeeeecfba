/**
 * Transport between nodes. A node opens three connections (control, data, bulk) to every member of
 * the current ring and only sends on them; it receives on connections that peers open. Delivery is
 * best effort: messages that cannot be sent are dropped and counted.
 */

import type { NodeId } from "../../core/base/ids.ts";
import type { Lane, Message } from "../../core/messages.ts";
import { decodeFrame, FrameWriter } from "../../core/protocol/codec.ts";
import type { MacKey } from "../../core/protocol/context-token.ts";
import { laneOf } from "../../core/protocol/kinds.ts";
import { clusterProtocolOf, type RingState } from "../../core/ring/ring-state.ts";
import { parseAddress } from "../../transport/address.ts";
import {
  addressHeader,
  decodeHello,
  encodeHello,
  type Hello,
  refusalOfHello,
  refusalOfVersion,
  skewMsMax,
} from "../../transport/handshake.ts";
import type { KeepAlive } from "../../transport/keep-alive.ts";
import type { Turn } from "../../transport/outbox.ts";
import type { Refusal } from "../../transport/refusal.ts";
import type { Headers, Socket } from "../../transport/sockets.ts";
import type { Dialler, Grounds, Knock, PeerVerdict } from "../auth/authenticator.ts";
import type { Admission, Incoming } from "../listener/listener.ts";
import { type Log, seldom } from "../logging/log.ts";
import type { Claim } from "../membership/duplicate-cluster.ts";
import { Visitors } from "./inbound-peers.ts";
import { LaneLink } from "./peer-connection.ts";

export interface PeerGate extends Dialler {
  judgePeer(knock: Knock, claims: Headers): PeerVerdict;
  holds(grounds: Grounds): boolean;
}

export interface PeersParts {
  readonly self: NodeId;
  readonly started: number;
  readonly ring: RingState;
  readonly turn: Turn;
  readonly keepAlive: KeepAlive;
  readonly log: Log;
  readonly gate: PeerGate;
  now(): number;
  deliver(from: NodeId, message: Message, epoch: number): void;
  /** Called when a peer refuses this node with NODE_UNKNOWN. */
  doubted(by: NodeId, address: string): void;
  /** Called when an authenticated node of another cluster addresses this node as its peer. */
  claimed(claim: Claim): void;
  /** `up` is true if all three lanes to the peer are open. */
  linkChanged(peer: NodeId, up: boolean): void;
  contextKeys(keys: readonly MacKey[]): void;
}

const lanes: readonly Lane[] = ["control", "data", "bulk"];
const bytesMaxOf: Readonly<Record<Lane, number>> = {
  control: 4 << 20,
  data: 32 << 20,
  bulk: 8 << 20,
};

interface Peer {
  readonly address: string;
  readonly links: Readonly<Record<Lane, LaneLink>>;
  /** The link state last reported to the core. */
  isUp: boolean | undefined;
}

export class Peers {
  readonly #parts: PeersParts;
  readonly #peers = new Map<NodeId, Peer>();
  readonly #incoming: Visitors;
  readonly #grounds = new Map<Socket, Grounds>();
  /** The certificate name that each node ID first connected with. */
  readonly #names = new Map<NodeId, string>();
  readonly #sayDropped: (dropped: { readonly messages: number }) => void;
  #ring: RingState;
  #clusterTag: number;
  #isClosed = false;

  constructor(parts: PeersParts) {
    this.#parts = parts;
    this.#ring = parts.ring;
    this.#clusterTag = tagOf(parts.ring);
    this.#incoming = new Visitors(parts.keepAlive);
    this.#sayDropped = seldom((dropped) => parts.log.warn("peer.dropped", dropped));
    this.setRing(parts.ring);
  }

  /** Number of dropped messages to the current peers. */
  get dropped(): number {
    let dropped = 0;
    for (const { links } of this.#peers.values()) {
      for (const lane of lanes) dropped += links[lane].dropped;
    }
    return dropped;
  }

  /** Connects to new members and changed addresses, and disconnects from former members. */
  setRing(ring: RingState): void {
    // Open frames carry the old epoch. Strict quorums rely on a reply never understating its epoch.
    this.flush();
    this.#ring = ring;
    this.#clusterTag = tagOf(ring);
    const wanted = new Map(
      ring.members
        .filter(({ id, state }) => id !== this.#parts.self && state !== "left")
        .map(({ id, address }) => [id, address]),
    );
    for (const [id, peer] of this.#peers) {
      if (wanted.get(id) === peer.address) wanted.delete(id);
      else this.#hangUp(id, peer);
    }
    // Skip an invalid address, because dialling it would throw and crash this node.
    for (const [id, address] of wanted) if (parseAddress(address)) this.#dial(id, address);
    // A removed node may have missed its removal. Refusing its connections makes it fetch the ring.
    const { self } = this.#parts;
    this.#incoming.judgeAgain(
      (hello, version) => refusalOfHello(hello, { ring, self }) ?? refusalOfVersion(version, ring),
    );
  }

  send(to: NodeId, message: Message): void {
    const peer = this.#peers.get(to);
    const link = peer?.links[laneOf(message.kind)];
    if (link === undefined) return;
    const before = link.dropped;
    link.send(message);
    if (link.dropped > before && link.isUp) this.#sayDropped({ messages: this.dropped });
  }

  /** Accepts or refuses an inbound peer connection. */
  admit(incoming: Incoming): Admission {
    const { headers, remote } = incoming;
    const { self, log, gate } = this.#parts;
    const hello = decodeHello(headers);
    const ring = this.#ring;
    // Authenticate first, because the other refusals reveal details of the cluster.
    const verdict = hello && gate.judgePeer(incoming, encodeHello(hello));
    if (verdict?.kind === "refused") return verdict;
    const refusal =
      refusalOfHello(hello, { ring, self }) ??
      refusalOfVersion(incoming.version, ring) ??
      (hello && (this.#refusalOfName(hello, verdict?.name) ?? this.#incoming.refusalOf(hello)));
    if (refusal !== undefined) {
      log.warn("peer.refused", { remote, node: hello?.node, why: refusal.message });
      if (hello && refusal.code === "CLUSTER_MISMATCH") {
        const { clusterId, node: by } = hello;
        this.#parts.claimed({ clusterId, by, address: addressIn(headers) });
      }
      return { kind: "refused", ...refusal };
    }
    const admitted = hello as Hello;
    this.#compareClocks(admitted.node, admitted.clock);
    return {
      kind: "admitted",
      headers: { ...this.#hello(admitted.node, admitted.lane), ...verdict?.headers },
      attach: (socket) => {
        this.#incoming.add(admitted, socket);
        this.#grounds.set(socket, verdict?.grounds);
        if (verdict?.name !== undefined) this.#names.set(admitted.node, verdict.name);
        for (const lane of lanes) this.#peers.get(admitted.node)?.links[lane].hurry();
        return {
          onMessage: (bytes) => {
            const why = this.#receive(admitted.node, bytes, incoming.version);
            if (why === undefined) return;
            log.error("peer.frame-invalid", { node: admitted.node, why });
            socket.close(1002, why.slice(0, 120));
          },
          onClose: () => {
            this.#grounds.delete(socket);
            this.#incoming.delete(admitted, socket);
          },
        };
      },
    };
  }

  tell(message: Message): void {
    for (const id of this.#peers.keys()) this.send(id, message);
  }

  /** Closes connections authenticated by a removed secret or CA, forcing a new handshake. */
  judgeAgain(): void {
    for (const [socket, grounds] of this.#grounds) {
      if (!this.#parts.gate.holds(grounds)) socket.close(1008, "PEER_AUTH_FAILED");
    }
  }

  flush(): void {
    for (const { links } of this.#peers.values()) for (const lane of lanes) links[lane].flush();
  }

  close(): void {
    this.#isClosed = true;
    for (const [id, peer] of this.#peers) this.#hangUp(id, peer);
    this.#incoming.close();
  }

  /** Delivers a frame's messages. Returns a description if the frame violates the protocol. */
  #receive(from: NodeId, bytes: Uint8Array, version: number): string | undefined {
    const frame = decodeFrame(bytes, version);
    if (frame.kind === "invalid") return `at byte ${frame.at}: ${frame.why}`;
    if (frame.clusterTag !== this.#clusterTag) return "the frame belongs to another cluster";
    for (const reply of frame.rejections ?? []) this.send(from, reply);
    for (const message of frame.messages) {
      if (this.#isClosed) return undefined;
      switch (message.kind) {
        case "request":
        case "result":
        case "watch-ring":
        case "ring-news":
        case "go-away":
          return `peers may not send the client message ${message.kind}`;
        case "context-keys":
          this.#parts.contextKeys(message.keys);
          break;
        default:
          this.#parts.deliver(from, message, frame.epoch);
      }
    }
    return undefined;
  }

  /**
   * Pins each node ID to its first certificate name, so a stolen certificate cannot impersonate
   * another node. Nodes may share a certificate. A new name is accepted once this node restarts.
   */
  #refusalOfName({ node }: Hello, name: string | undefined): Refusal | undefined {
    const known = this.#names.get(node);
    if (known === undefined || known === name) return undefined;
    const shown = name === undefined ? "none" : `certificate ${name}`;
    const message = `node ${node} previously used certificate ${known}, but now presented ${shown}`;
    return { status: 403, code: "PEER_AUTH_FAILED", message };
  }

  #dial(id: NodeId, address: string): void {
    const { turn, keepAlive, log, gate, now } = this.#parts;
    const sayRefused = seldom((fields: object) => log.warn("peer.refuses-us", fields));
    const link = (lane: Lane): LaneLink =>
      new LaneLink({
        address,
        ownAddress: this.#ring.members.find((one) => one.id === this.#parts.self)?.address ?? "",
        turn,
        keepAlive,
        bytesMax: bytesMaxOf[lane],
        tls: () => gate.tls(),
        hello: () => this.#hello(id, lane),
        prove: (hello, ahead) => gate.prove(hello, ahead),
        now,
        versionMin: () => clusterProtocolOf(this.#ring),
        newFrame: (version) => new FrameWriter(version, () => this.#mark()),
        onUp: (headers) => {
          const hello = decodeHello(headers);
          if (hello !== undefined) this.#compareClocks(id, hello.clock);
          this.#judgeLink(id);
        },
        onDown: (why, code) => {
          // NOT_READY is normal while a peer starts or stops, and the connection is retried.
          if (code === "NOT_READY") log.debug("peer.not-ready", { node: id });
          else if (code !== undefined) sayRefused({ node: id, code, why });
          if (code === "NODE_UNKNOWN") this.#parts.doubted(id, address);
          // Do not report a peer as down during its startup; it accepts connections shortly.
          const isStarting = code === "NOT_READY" && this.#peers.get(id)?.isUp === undefined;
          if (!isStarting) this.#judgeLink(id);
        },
      });
    const links = { control: link("control"), data: link("data"), bulk: link("bulk") };
    this.#peers.set(id, { address, links, isUp: undefined });
  }

  #judgeLink(id: NodeId): void {
    const peer = this.#peers.get(id);
    if (peer === undefined || this.#isClosed) return;
    const up = lanes.filter((lane) => peer.links[lane].isUp).length;
    const isUp = up === lanes.length;
    // Do not report the link as down while its lanes are opening for the first time.
    if (isUp === peer.isUp || (!isUp && peer.isUp === undefined && up > 0)) return;
    peer.isUp = isUp;
    this.#parts.linkChanged(id, isUp);
  }

  #hangUp(id: NodeId, { links, isUp }: Peer): void {
    this.#peers.delete(id);
    for (const lane of lanes) links[lane].close();
    if (isUp === true && !this.#isClosed) this.#parts.linkChanged(id, false);
  }

  #hello(to: NodeId, lane: Lane) {
    const { self, started, now } = this.#parts;
    const { clusterId, epoch } = this.#ring;
    const clock = Math.floor(now());
    return encodeHello({ clusterId, node: self, to, started, epoch, lane, clock });
  }

  #mark() {
    return { clusterTag: this.#clusterTag, epoch: this.#ring.epoch };
  }

  /** Skew is only logged: it affects last-write-wins and expiry, but not causal ordering. */
  #compareClocks(node: NodeId, theirs: number): void {
    const skewMs = Math.round(theirs - this.#parts.now());
    if (Math.abs(skewMs) > skewMsMax) this.#parts.log.error("peer.clock-skew", { node, skewMs });
  }
}

/** Validates the address because it appears in a message that operators may paste into a shell. */
function addressIn(headers: Readonly<Record<string, unknown>>): string | undefined {
  const address = headers[addressHeader];
  return typeof address === "string" && parseAddress(address) ? address : undefined;
}

function tagOf({ clusterId }: RingState): number {
  return Number.parseInt(clusterId.slice(0, 8), 16);
}
