/** Failure detection and gossip on a simulated network. */

import { describe, expect, test } from "vitest";
import type { NodeId } from "../../../src/core/base/ids.ts";
import { seededRandom } from "../../../src/core/base/random.ts";
import type { EffectSink } from "../../../src/core/events.ts";
import { Gossip, gossipDefaults } from "../../../src/core/failure-detector/gossip.ts";
import { Liveness } from "../../../src/core/failure-detector/liveness.ts";
import { PhiAccrualDetector } from "../../../src/core/failure-detector/phi-accrual.ts";
import type { GossipMessage, Message } from "../../../src/core/messages.ts";
import type { RingView } from "../../../src/core/ring/ring.ts";
import type { RingState } from "../../../src/core/ring/ring-state.ts";
import { stubContext } from "../../support/node-context.ts";

const seed = Number(process.env["SEED"] ?? 1);

function ringOf(count: number, self: NodeId): RingView {
  const members = Array.from({ length: count }, (_, i) => ({
    id: i + 1,
    address: `n${i + 1}`,
    dc: "dc1",
    rack: "r1",
    weight: 1,
    state: "member" as const,
  }));
  const state = { members, epoch: 1 } as unknown as RingState;
  return { state, self, isMember: (id: NodeId) => id <= count } as unknown as RingView;
}

/** Simulated gossip nodes. `cut` selects the links that drop messages. */
class GossipCluster {
  now = 1_000;
  readonly nodes: { gossip: Gossip; liveness: Liveness; stopped: boolean }[] = [];
  #inFlight: { at: number; from: NodeId; to: NodeId; message: Message }[] = [];
  readonly #random = seededRandom(seed);
  cut: (from: NodeId, to: NodeId) => boolean = () => false;
  messages = 0;
  heartbeatsPerMessageMax = 0;
  /** The hint count that each node reports. */
  readonly hints: number[] = [];

  /** One-way delay. Jitter can double it. */
  delayMs: (from: NodeId, to: NodeId) => number = () => 5;
  /** Sum of the number of suspected peers over all liveness changes. */
  suspicions = 0;

  constructor(count: number) {
    for (let id = 1; id <= count; id++) {
      const liveness = new Liveness(id);
      const ring = ringOf(count, id);
      const out: EffectSink = {
        send: (to, message) => {
          this.messages += 1;
          if ("heartbeats" in message) {
            this.heartbeatsPerMessageMax = Math.max(
              this.heartbeatsPerMessageMax,
              message.heartbeats.length,
            );
          }
          const delayMs = this.delayMs(id, to);
          const at = this.now + (delayMs === 5 ? 1 : delayMs) + this.#random.below(delayMs);
          this.#inFlight.push({ at, from: id, to, message });
        },
        store: () => {},
        notice: () => {},
      };
      const gossip = new Gossip({
        ...stubContext(),
        self: id,
        started: 1,
        out,
        random: seededRandom(seed * 1000 + id),
        liveness,
        ring: () => ring,
        report: () => ({ hints: this.hints[id - 1] ?? 0, filling: 0 }),
        heartbeatMax: () => Number.POSITIVE_INFINITY,
        onHeartbeat: () => {},
      });
      this.nodes.push({ gossip, liveness, stopped: false });
    }
  }

  run(ms: number): void {
    const end = this.now + ms;
    while (this.now < end) {
      this.now += 10;
      for (const node of this.nodes) {
        if (node.stopped) continue;
        node.gossip.tick(this.now);
        if (node.liveness.takeChanged()) {
          node.gossip.gossipNow();
          this.suspicions += node.liveness.suspects().length;
        }
      }
      const due = this.#inFlight.filter(({ at }) => at <= this.now);
      this.#inFlight = this.#inFlight.filter(({ at }) => at > this.now);
      for (const envelope of due) this.#deliver(envelope);
    }
  }

  #deliver(envelope: { at: number; from: NodeId; to: NodeId; message: Message }): void {
    const receiver = this.nodes[envelope.to - 1];
    if (receiver === undefined || receiver.stopped || this.cut(envelope.from, envelope.to)) return;
    receiver.liveness.onMessage(envelope.from, this.now);
    receiver.gossip.receive(this.now, envelope.from, envelope.message as GossipMessage);
  }

  states(of: NodeId): string[] {
    return this.nodes.map(({ liveness }, i) => (i + 1 === of ? "-" : liveness.stateOf(of)));
  }
}

describe("phi", () => {
  test("grows with silence, and more slowly after irregular arrivals", () => {
    const regular = new PhiAccrualDetector();
    const irregular = new PhiAccrualDetector();
    for (let i = 0; i < 50; i++) {
      regular.recordArrival(i * 1000);
      irregular.recordArrival(i * 1000 + (i % 2) * 700);
    }
    const at = 49_000 + 2_500;
    expect(regular.valueAt(49_100)).toBeLessThan(0.1);
    expect(regular.valueAt(at)).toBeGreaterThan(8);
    expect(irregular.valueAt(at)).toBeLessThan(regular.valueAt(at));
    expect(irregular.valueAt(at)).toBeGreaterThan(irregular.valueAt(at - 500));
  });

  test("is 0 without samples, and low after resetSilence", () => {
    const phi = new PhiAccrualDetector();
    expect(phi.valueAt(1e9)).toBe(0);
    for (let i = 0; i < 10; i++) phi.recordArrival(i * 1000);
    phi.resetSilence(20_000);
    expect(phi.valueAt(20_500)).toBeLessThan(1);
  });
});

describe("gossip", () => {
  test("all nodes see each other as live", () => {
    const town = new GossipCluster(5);
    town.run(5_000);
    for (let id = 1; id <= 5; id++) {
      expect(town.states(id).filter((state) => state === "live")).toHaveLength(4);
    }
  });

  test("all peers mark a silent node down within 5 seconds, and live when it returns", () => {
    const town = new GossipCluster(5);
    town.run(10_000);
    town.nodes[2]!.stopped = true;
    town.run(5_000);
    expect(town.states(3)).toEqual(["down", "down", "-", "down", "down"]);
    town.nodes[2]!.stopped = false;
    town.run(2_000);
    expect(town.states(3)).toEqual(["live", "live", "-", "live", "live"]);
  });

  for (const delayMs of [40, 250, 900]) {
    test(`no node is suspected at a round-trip time of ${2 * delayMs} ms or more`, () => {
      const town = new GossipCluster(6);
      town.delayMs = (from, to) => (from < 4 === to < 4 ? 5 : delayMs);
      town.run(120_000);
      expect(town.suspicions).toBe(0);
      // Latency estimates must be correct even when probes overlap.
      for (const [i, { liveness }] of town.nodes.entries()) {
        const [near, far] = i < 3 ? [((i + 1) % 3) + 1, 5] : [4 + ((i - 2) % 3), 2];
        expect(liveness.latencyMs(near)).toBeLessThan(40);
        expect(liveness.latencyMs(far)).toBeGreaterThan(2 * delayMs);
        expect(liveness.latencyMs(far)).toBeLessThan(4 * delayMs);
      }
      for (const id of [4, 5, 6]) town.nodes[id - 1]!.stopped = true;
      town.run(9_000);
      for (const { liveness } of town.nodes.slice(0, 3)) {
        expect([4, 5, 6].map((id) => liveness.stateOf(id))).toEqual(["down", "down", "down"]);
      }
    });
  }

  test("a broken connection is noticed at once, and agreed on within a second", () => {
    const town = new GossipCluster(3);
    town.run(10_000);
    town.nodes[2]!.stopped = true;
    for (const id of [1, 2]) town.nodes[id - 1]!.liveness.linkChanged(3, false, town.now);
    expect(town.nodes[0]!.liveness.isLive(3)).toBe(false);
    town.run(900);
    expect(town.states(3)).toEqual(["down", "down", "-"]);
  });

  test("a node is not marked down while other peers can reach it", () => {
    const town = new GossipCluster(4);
    town.run(10_000);
    town.cut = (from, to) => (from === 3 && to === 1) || (from === 1 && to === 3);
    let wasDown = false;
    for (let i = 0; i < 200; i++) {
      town.run(100);
      wasDown ||= town.nodes[0]!.liveness.stateOf(3) === "down";
    }
    expect(town.nodes[0]!.liveness.isLive(3)).toBe(false);
    expect(wasDown).toBe(false);
    expect(town.nodes[1]!.liveness.stateOf(3)).toBe("live");
  });

  test("the survivor of two nodes marks its peer down without confirmation", () => {
    const town = new GossipCluster(2);
    town.run(10_000);
    town.nodes[1]!.stopped = true;
    town.run(5_000);
    expect(town.states(2)).toEqual(["down", "-"]);
  });

  test("a node does not suspect its peers after its own stall", () => {
    const town = new GossipCluster(3);
    town.run(10_000);
    town.nodes[0]!.stopped = true;
    town.run(2_000);
    town.nodes[0]!.stopped = false;
    town.nodes[0]!.gossip.tick(town.now);
    expect(town.nodes[0]!.liveness.suspects()).toEqual([]);
    town.run(3_000);
    expect(town.states(1)).toEqual(["-", "live", "live"]);
    expect(town.states(2)).toEqual(["live", "-", "live"]);
  });

  test("peers keep a node live through a 2-second stall", () => {
    const town = new GossipCluster(3);
    town.run(10_000);
    for (let i = 0; i < 5; i++) {
      town.nodes[0]!.stopped = true;
      town.run(2_000);
      expect(town.states(1)).toEqual(["-", "live", "live"]);
      town.nodes[0]!.stopped = false;
      town.run(4_000);
    }
  });

  test("infrequent probes cause no false suspicion among 50 nodes", () => {
    const town = new GossipCluster(50);
    town.run(30_000);
    expect(town.suspicions).toBe(0);
  });

  test("all peers mark a silent node down within 15 seconds in a 50-node cluster", () => {
    const town = new GossipCluster(50);
    town.run(10_000);
    town.nodes[20]!.stopped = true;
    town.run(15_000);
    expect(town.states(21).filter((state) => state === "down")).toHaveLength(49);
    expect(town.states(22).filter((state) => state === "live")).toHaveLength(49);
  });

  test("suspicions reported by a dead node stop triggering probes", () => {
    const town = new GossipCluster(40);
    town.run(10_000);
    town.cut = (from, to) => (from === 1 && to > 20) || (to === 1 && from > 20);
    town.run(30_000);
    expect(town.nodes[1]?.gossip.heartbeatOf(1)?.suspects.length).toBeGreaterThan(10);
    town.nodes[0]!.stopped = true;
    town.cut = () => false;
    town.run(15_000);
    const before = town.messages;
    town.run(5_000);
    // Per second, each of 39 nodes sends at most 9 probes plus gossip, and gets replies.
    expect(town.messages - before).toBeLessThan(5 * 39 * 2 * (9 + 2));
  });

  test("an update reaches 160 nodes within 12 seconds despite the message size limit", () => {
    const town = new GossipCluster(160);
    town.run(20_000);
    expect(town.heartbeatsPerMessageMax).toBe(gossipDefaults.heartbeatsMax);
    town.hints[0] = 1;
    town.run(12_000);
    const updated = town.nodes.filter(({ gossip }) => gossip.heartbeatOf(1)?.hints === 1);
    expect(updated).toHaveLength(160);
  });

  test("a heartbeat reaches 32 nodes within ceil(log2 n) + 3 rounds", () => {
    const town = new GossipCluster(32);
    town.run(2_000);
    const heartbeat = town.nodes[0]!.gossip.heartbeatOf(1)!.heartbeat;
    town.run(8_000);
    for (const { gossip } of town.nodes) {
      expect(gossip.heartbeatOf(1)!.heartbeat).toBeGreaterThan(heartbeat);
    }
  });
});
