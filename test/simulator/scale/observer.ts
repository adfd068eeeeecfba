/** Records a cluster's traffic, suspicions, epoch changes and gossip propagation. */

import type { NodeId } from "../../../src/core/base/ids.ts";
import type { Effect } from "../../../src/core/events.ts";
import type { Message } from "../../../src/core/messages.ts";
import type { World } from "../world.ts";
import { Traffic } from "./traffic.ts";

/** Store operations that client requests cause on owners and fallback nodes. */
const worksOnKeys: ReadonlySet<string> = new Set(["read", "write", "merge", "keep-hints"]);

export class Observer {
  readonly traffic = new Traffic();
  /** Per node, the peers that it considers down. */
  readonly down = new Map<NodeId, ReadonlySet<NodeId>>();
  /** Total size of the sets in `down`. */
  absences = 0;
  readonly installs: { readonly node: NodeId; readonly epoch: number; readonly at: number }[] = [];
  /** How often any node marked a peer as down. */
  suspicions = 0;
  readonly works = new Map<NodeId, number>();
  readonly #world: World;
  #rumour: { readonly of: NodeId; readonly about: NodeId; readonly heard: Set<NodeId> } | undefined;

  constructor(world: World) {
    this.#world = world;
    world.beforeEffect = (node, effect) => this.#see(node, effect);
  }

  /** Returns a growing set of the nodes that have learned that `of` suspects `about`. */
  follow(of: NodeId, about: NodeId): ReadonlySet<NodeId> {
    const heard = new Set([of]);
    this.#rumour = { of, about, heard };
    return heard;
  }

  #see(node: NodeId, effect: Effect): void {
    if (effect.kind === "send") {
      this.traffic.sent(node, effect.to, effect.message);
      this.#hear(node, effect.to, effect.message);
    } else if (effect.kind === "down") {
      const before = this.down.get(node);
      this.suspicions += effect.nodes.filter((one) => before?.has(one) !== true).length;
      this.absences += effect.nodes.length - (before?.size ?? 0);
      this.down.set(node, new Set(effect.nodes));
    } else if (effect.kind === "ring") {
      const { epoch } = effect.state;
      this.installs.push({ node, epoch, at: this.#world.timeline.now });
    } else if (effect.kind === "store") {
      const { kind } = effect.work;
      if (!worksOnKeys.has(kind)) return;
      this.works.set(node, (this.works.get(node) ?? 0) + 1);
    }
  }

  /** Counts gossip as received when it is sent, which assumes a network without loss. */
  #hear(from: NodeId, to: NodeId, message: Message): void {
    const rumour = this.#rumour;
    if (rumour === undefined || this.#world.network.isCut(from, to)) return;
    if (message.kind !== "gossip" && message.kind !== "gossip-reply") return;
    const isTold = message.heartbeats.some(({ node, suspects }) => {
      return node === rumour.of && suspects.includes(rumour.about);
    });
    if (isTold) rumour.heard.add(to);
  }
}
