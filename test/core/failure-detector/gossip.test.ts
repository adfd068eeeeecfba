/** Tests failure detection and gossip on a simulated network. */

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
import { sized } from "../../support/test-size.ts";
import { stubContext } from "../harness/node-context.ts";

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

  /** Returns the one-way network delay between two nodes. Jitter can double the delay. */
  delayMs: (from: NodeId, to: NodeId) => number = () => 5;
  /** Stays 0 as long as no node suspects that a peer is down. */
  suspicions = 0;

  constructor(count: number) {
    for (let id = 1; id <= count; id++) {
      const liveness = new Liveness(id);
      const ring = ringOf(count, id);
      const effects: EffectSink = {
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
        effects,
        random: seededRandom(seed * 1000 + id),
        liveness,
        ring: () => ring,
        report: () => ({ hints: this.hints[id - 1] ?? 0, rebuilding: 0 }),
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
    const cluster = new GossipCluster(5);
    cluster.run(5_000);
    for (let id = 1; id <= 5; id++) {
      expect(cluster.states(id).filter((state) => state === "live")).toHaveLength(4);
    }
  });

  test("all peers mark a silent node down within 5 seconds, and live when it returns", () => {
    const cluster = new GossipCluster(5);
    cluster.run(10_000);
    cluster.nodes[2]!.stopped = true;
    cluster.run(5_000);
    expect(cluster.states(3)).toEqual(["down", "down", "-", "down", "down"]);
    cluster.nodes[2]!.stopped = false;
    cluster.run(2_000);
    expect(cluster.states(3)).toEqual(["live", "live", "-", "live", "live"]);
  });

  for (const delayMs of [40, 250, 900]) {
    test(`no node is suspected at a round-trip time of ${2 * delayMs} ms or more`, () => {
      const cluster = new GossipCluster(6);
      cluster.delayMs = (from, to) => (from < 4 === to < 4 ? 5 : delayMs);
      cluster.run(120_000);
      expect(cluster.suspicions).toBe(0);
      // Latency estimates must be correct even when probes overlap.
      for (const [i, { liveness }] of cluster.nodes.entries()) {
        const [near, far] = i < 3 ? [((i + 1) % 3) + 1, 5] : [4 + ((i - 2) % 3), 2];
        expect(liveness.latencyMs(near)).toBeLessThan(40);
        expect(liveness.latencyMs(far)).toBeGreaterThan(2 * delayMs);
        expect(liveness.latencyMs(far)).toBeLessThan(4 * delayMs);
      }
      for (const id of [4, 5, 6]) cluster.nodes[id - 1]!.stopped = true;
      cluster.run(9_000);
      for (const { liveness } of cluster.nodes.slice(0, 3)) {
        expect([4, 5, 6].map((id) => liveness.stateOf(id))).toEqual(["down", "down", "down"]);
      }
    });
  }

  test("a broken connection is noticed at once, and agreed on within a second", () => {
    const cluster = new GossipCluster(3);
    cluster.run(10_000);
    cluster.nodes[2]!.stopped = true;
    for (const id of [1, 2]) cluster.nodes[id - 1]!.liveness.linkChanged(3, false, cluster.now);
    expect(cluster.nodes[0]!.liveness.isLive(3)).toBe(false);
    cluster.run(900);
    expect(cluster.states(3)).toEqual(["down", "down", "-"]);
  });

  test("a node is not marked down while other peers can reach it", () => {
    const cluster = new GossipCluster(4);
    cluster.run(10_000);
    cluster.cut = (from, to) => (from === 3 && to === 1) || (from === 1 && to === 3);
    let wasDown = false;
    for (let i = 0; i < 200; i++) {
      cluster.run(100);
      wasDown ||= cluster.nodes[0]!.liveness.stateOf(3) === "down";
    }
    expect(cluster.nodes[0]!.liveness.isLive(3)).toBe(false);
    expect(wasDown).toBe(false);
    expect(cluster.nodes[1]!.liveness.stateOf(3)).toBe("live");
  });

  test("the survivor of two nodes marks its peer down without confirmation", () => {
    const cluster = new GossipCluster(2);
    cluster.run(10_000);
    cluster.nodes[1]!.stopped = true;
    cluster.run(5_000);
    expect(cluster.states(2)).toEqual(["down", "-"]);
  });

  test("a node does not suspect its peers after its own stall", () => {
    const cluster = new GossipCluster(3);
    cluster.run(10_000);
    cluster.nodes[0]!.stopped = true;
    cluster.run(2_000);
    cluster.nodes[0]!.stopped = false;
    cluster.nodes[0]!.gossip.tick(cluster.now);
    expect(cluster.nodes[0]!.liveness.suspects()).toEqual([]);
    cluster.run(3_000);
    expect(cluster.states(1)).toEqual(["-", "live", "live"]);
    expect(cluster.states(2)).toEqual(["live", "-", "live"]);
  });

  test("peers keep a node live through a 2-second stall", () => {
    const cluster = new GossipCluster(3);
    cluster.run(10_000);
    for (let i = 0; i < 5; i++) {
      cluster.nodes[0]!.stopped = true;
      cluster.run(2_000);
      expect(cluster.states(1)).toEqual(["-", "live", "live"]);
      cluster.nodes[0]!.stopped = false;
      cluster.run(4_000);
    }
  });

  test("infrequent probes cause no false suspicion among 50 nodes", () => {
    const cluster = new GossipCluster(50);
    cluster.run(30_000);
    expect(cluster.suspicions).toBe(0);
  });

  test("all peers mark a silent node down within 15 seconds in a 50-node cluster", () => {
    const cluster = new GossipCluster(50);
    cluster.run(10_000);
    cluster.nodes[20]!.stopped = true;
    cluster.run(15_000);
    expect(cluster.states(21).filter((state) => state === "down")).toHaveLength(49);
    expect(cluster.states(22).filter((state) => state === "live")).toHaveLength(49);
  });

  test("suspicions reported by a dead node stop triggering probes", () => {
    const cluster = new GossipCluster(40);
    cluster.run(10_000);
    cluster.cut = (from, to) => (from === 1 && to > 20) || (to === 1 && from > 20);
    cluster.run(30_000);
    expect(cluster.nodes[1]?.gossip.heartbeatOf(1)?.suspects.length).toBeGreaterThan(10);
    cluster.nodes[0]!.stopped = true;
    cluster.cut = () => false;
    cluster.run(15_000);
    const before = cluster.messages;
    cluster.run(5_000);
    // The bound is 5 seconds × 39 live nodes × 2 (request and reply) × 11 requests per second (9
    // for probes and 2 for gossip).
    expect(cluster.messages - before).toBeLessThan(5 * 39 * 2 * (9 + 2));
  });

  test("an update reaches 160 nodes within 12 seconds despite the message size limit", () => {
    const cluster = new GossipCluster(160);
    cluster.run(sized({ short: 10_000, long: 20_000 }));
    expect(cluster.heartbeatsPerMessageMax).toBe(gossipDefaults.heartbeatsMax);
    cluster.hints[0] = 1;
    cluster.run(12_000);
    const updated = cluster.nodes.filter(({ gossip }) => gossip.heartbeatOf(1)?.hints === 1);
    expect(updated).toHaveLength(160);
  });

  test("a heartbeat reaches 32 nodes within ceil(log2 n) + 3 rounds", () => {
    const cluster = new GossipCluster(32);
    cluster.run(2_000);
    const heartbeat = cluster.nodes[0]!.gossip.heartbeatOf(1)!.heartbeat;
    cluster.run(8_000);
    for (const { gossip } of cluster.nodes) {
      expect(gossip.heartbeatOf(1)!.heartbeat).toBeGreaterThan(heartbeat);
    }
  });
});
