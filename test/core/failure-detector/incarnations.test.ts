/**
 * Tests that a node detects when its data directory was replaced by an older copy, provided that a
 * peer has seen the newer state. There must be no false positives.
 */

import { describe, expect, test } from "vitest";
import type { NodeId } from "../../../src/core/base/ids.ts";
import { seededRandom } from "../../../src/core/base/random.ts";
import type { EffectSink, Notice } from "../../../src/core/events.ts";
import {
  decodeIncarnations,
  decodePeerIncarnations,
  encodeIncarnations,
  Incarnations,
} from "../../../src/core/failure-detector/incarnations.ts";
import type { IncarnationMessage, Message } from "../../../src/core/messages.ts";
import type { RingView } from "../../../src/core/ring/ring.ts";
import { stubContext } from "../harness/node-context.ts";

const seed = Number(process.env["SEED"] ?? 20261121);

type Disk = Map<string, Uint8Array>;

interface Host {
  disk: Disk;
  started: number;
  running: Process | undefined;
  rollbacks: number;
}

interface Process {
  readonly incarnations: Incarnations;
  heartbeat: number;
  isRebuilt: boolean;
  readonly pending: (() => void)[];
}

/** Simulated nodes that gossip their heartbeats once per second. */
class IncarnationCluster {
  now = 1_000_000;
  readonly notices: Notice[] = [];
  readonly hosts: readonly Host[];
  loss = 0;
  readonly #random = seededRandom(seed);
  #inFlight: { at: number; from: NodeId; to: NodeId; message: Message | Beat }[] = [];

  constructor(count: number) {
    this.hosts = Array.from({ length: count }, () => ({
      disk: new Map(),
      started: 0,
      running: undefined,
      rollbacks: 0,
    }));
    for (let id = 1; id <= count; id++) this.start(id);
  }

  host(id: NodeId): Host {
    const host = this.hosts[id - 1];
    if (host === undefined) throw new Error(`there is no node ${id}`);
    return host;
  }

  start(id: NodeId): void {
    const host = this.host(id);
    host.started = Math.max(this.now, host.started + 1);
    const pending: (() => void)[] = [];
    const { disk, started } = host;
    const effects: EffectSink = {
      send: (to, message) => this.#send(id, to, message),
      store: (work, then) => {
        pending.push(() => {
          if (work.kind === "load-meta") {
            then({ kind: "meta", bytes: disk.get(work.name) }, this.now);
          } else if (work.kind === "save-meta") {
            disk.set(work.name, work.bytes);
            then({ kind: "durable" }, this.now);
          }
        });
      },
      notice: (notice) => this.notices.push(notice),
    };
    const members = this.hosts.map((_, i) => ({ id: i + 1, state: "member" as const }));
    const running: Process = {
      incarnations: new Incarnations({
        ...stubContext(),
        self: id,
        started,
        effects,
        liveness: { isLive: (node: NodeId) => this.host(node).running !== undefined } as never,
        ring: () => ({ state: { members } }) as unknown as RingView,
        heartbeat: () => running.heartbeat,
        isRebuilt: () => running.isRebuilt,
        onRollback: () => {
          host.rollbacks += 1;
          running.isRebuilt = false;
        },
      }),
      heartbeat: 0,
      isRebuilt: true,
      pending,
    };
    host.running = running;
    running.incarnations.start();
  }

  stop(id: NodeId): void {
    this.host(id).running = undefined;
  }

  copyDisk(id: NodeId): Pick<Host, "disk" | "started"> {
    const { disk, started } = this.host(id);
    return { disk: new Map(disk), started };
  }

  restoreDisk(id: NodeId, copy: Pick<Host, "disk" | "started">): void {
    this.stop(id);
    Object.assign(this.host(id), { disk: new Map(copy.disk), started: copy.started });
  }

  run(ms: number): void {
    for (const end = this.now + ms; this.now < end; ) {
      this.now += 100;
      for (const [i, { running, started }] of this.hosts.entries()) {
        if (running === undefined) continue;
        for (const work of running.pending.splice(0)) work();
        running.incarnations.tick(this.now);
        if (this.now % 1_000 === 0) this.#sendHeartbeat(i + 1, running, started);
      }
      const due = this.#inFlight.filter(({ at }) => at <= this.now);
      this.#inFlight = this.#inFlight.filter(({ at }) => at > this.now);
      for (const { from, to, message } of due) {
        const incarnations = this.host(to).running?.incarnations;
        if ("node" in message) incarnations?.onHeartbeat(message);
        else incarnations?.receive(this.now, from, message as IncarnationMessage);
      }
    }
  }

  /** Sends a heartbeat to one random peer. */
  #sendHeartbeat(id: NodeId, running: Process, started: number): void {
    running.heartbeat = Math.min(running.heartbeat + 1, running.incarnations.heartbeatMax);
    if (running.incarnations.heartbeatMax === 0) return;
    const others = this.hosts.map((_, i) => i + 1).filter((other) => other !== id);
    const to = others[this.#random.below(others.length)] ?? id;
    this.#send(id, to, { node: id, started, heartbeat: running.heartbeat });
  }

  #send(from: NodeId, to: NodeId, message: Message | Beat): void {
    if (this.#random.below(100) < this.loss) return;
    this.#inFlight.push({ at: this.now + this.#random.below(300), from, to, message });
  }
}

interface Beat {
  readonly node: NodeId;
  readonly started: number;
  readonly heartbeat: number;
}

test("the rollback check completes once a majority of voters has replied", () => {
  const cluster = new IncarnationCluster(3);
  cluster.stop(2);
  cluster.stop(3);
  const { running } = cluster.host(1);
  if (running === undefined) throw new Error("node 1 must be running");
  cluster.run(5_000);
  expect(running.incarnations.isCheckedByMajority([1])).toBe(true);
  expect(running.incarnations.isCheckedByMajority([1, 2, 3])).toBe(false);
  cluster.start(2);
  cluster.run(2_000);
  expect(running.incarnations.isCheckedByMajority([1, 2, 3])).toBe(true);
  expect(running.incarnations.isCheckedByMajority([1, 3])).toBe(false);
});

describe("a data directory rollback", () => {
  test("is detected if the node restarted after the copy was made", () => {
    const cluster = new IncarnationCluster(3);
    cluster.run(5_000);
    cluster.stop(1);
    const copy = cluster.copyDisk(1);
    cluster.start(1);
    cluster.run(5_000);
    cluster.restoreDisk(1, copy);
    cluster.start(1);
    cluster.run(5_000);
    expect(cluster.host(1).rollbacks).toBe(1);
    expect(cluster.notices).toContainEqual(expect.objectContaining({ kind: "forgotten" }));
  });

  test("is detected if the process kept running after the copy was made", () => {
    const cluster = new IncarnationCluster(2);
    cluster.run(5_000);
    const snapshot = cluster.copyDisk(1);
    cluster.run(300_000);
    cluster.restoreDisk(1, snapshot);
    cluster.start(1);
    cluster.run(5_000);
    expect(cluster.host(1).rollbacks).toBe(1);
  });

  test("is detected when the only peer that saw the lost incarnation returns", () => {
    const cluster = new IncarnationCluster(3);
    cluster.stop(3);
    const copy = cluster.copyDisk(1);
    cluster.start(3);
    cluster.stop(2);
    cluster.stop(1);
    cluster.start(1);
    // Only node 3 sees node 1's new incarnation. Node 3 then stops, so no live peer can tell node 1
    // that its disk was rolled back.
    cluster.run(30_000);
    cluster.stop(3);
    cluster.restoreDisk(1, copy);
    // Drop in-flight messages while all nodes are stopped.
    cluster.run(1_000);
    cluster.start(2);
    cluster.start(1);
    cluster.run(3_600_000);
    expect(cluster.host(1).rollbacks).toBe(0);
    cluster.start(3);
    cluster.run(10_000);
    expect(cluster.host(1).rollbacks).toBe(1);
  });

  test("is detected at every start until the rebuild completes", () => {
    const cluster = new IncarnationCluster(3);
    cluster.run(5_000);
    cluster.stop(1);
    const copy = cluster.copyDisk(1);
    cluster.start(1);
    cluster.run(5_000);
    cluster.restoreDisk(1, copy);
    for (let start = 1; start <= 3; start++) {
      cluster.start(1);
      cluster.run(5_000);
      expect(cluster.host(1).rollbacks).toBe(start);
      cluster.stop(1);
    }
    cluster.start(1);
    cluster.run(5_000);
    const { running } = cluster.host(1);
    if (running === undefined) throw new Error("node 1 must be running");
    running.isRebuilt = true;
    cluster.run(5_000);
    cluster.stop(1);
    for (let start = 1; start <= 3; start++) {
      cluster.start(1);
      cluster.run(5_000);
      cluster.stop(1);
    }
    expect(cluster.host(1).rollbacks).toBe(4);
  });

  test("is detected from the saved records of restarted peers", () => {
    const cluster = new IncarnationCluster(3);
    const copy = cluster.copyDisk(1);
    cluster.run(200_000);
    for (const id of [1, 2, 3]) cluster.stop(id);
    cluster.restoreDisk(1, copy);
    for (const id of [1, 2, 3]) cluster.start(id);
    cluster.run(5_000);
    expect(cluster.host(1).rollbacks).toBe(1);
    expect([2, 3].map((id) => cluster.host(id).rollbacks)).toEqual([0, 0]);
  });

  test("is assumed if the node's incarnation record is corrupt", () => {
    const cluster = new IncarnationCluster(2);
    cluster.run(5_000);
    cluster.stop(1);
    cluster.host(1).disk.set("lives", Uint8Array.of(1, 200));
    cluster.start(1);
    cluster.run(5_000);
    expect(cluster.host(1).rollbacks).toBe(1);
  });
});

test("restarts, crashes and message loss are never reported as a rollback", () => {
  for (let round = 0; round < 10; round++) {
    const random = seededRandom(seed + round);
    const cluster = new IncarnationCluster(4);
    cluster.loss = 20;
    for (let step = 0; step < 60; step++) {
      const id = 1 + random.below(4);
      if (cluster.host(id).running === undefined) cluster.start(id);
      else if (random.below(2) === 0) cluster.stop(id);
      cluster.run(100 * (1 + random.below(random.below(4) === 0 ? 2_000 : 30)));
    }
    const rollbacks = cluster.hosts.map((host) => host.rollbacks);
    expect(rollbacks, `seed ${seed}, round ${round}`).toEqual([0, 0, 0, 0]);
  }
});

describe("incarnation records", () => {
  test("round-trip, and decode as empty from invalid bytes", () => {
    const incarnations = [
      { started: 1, heartbeat: 120 },
      { started: 1_700_000_000_000, heartbeat: 2 ** 40 },
    ];
    const bytes = encodeIncarnations(incarnations);
    expect(decodeIncarnations(bytes)).toEqual(incarnations);
    for (let cut = 0; cut < bytes.length; cut++) {
      expect(decodeIncarnations(bytes.subarray(0, cut))).toEqual([]);
    }
    expect(decodeIncarnations(undefined)).toEqual([]);
    expect(decodeIncarnations(Uint8Array.of(2, 0))).toEqual([]);
    expect(decodePeerIncarnations(Uint8Array.of(1, 255))).toEqual(new Map());
  });

  test("do not grow with the number of starts", () => {
    const cluster = new IncarnationCluster(2);
    for (let start = 0; start < 200; start++) {
      cluster.stop(1);
      cluster.start(1);
      cluster.run(3_000);
    }
    expect(cluster.host(1).rollbacks).toBe(0);
    expect(cluster.host(1).disk.get("lives")?.length).toBeLessThan(1_000);
    expect(cluster.host(2).disk.get("lives-seen")?.length).toBeLessThan(250);
  });
});
