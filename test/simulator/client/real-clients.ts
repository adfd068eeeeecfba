/** The real clients of a randomized run. */

import type { Random } from "../../../src/core/base/random.ts";
import type { ConsistentWorkload } from "../consistent/workload.ts";
import { randomStream } from "../faults/schedule.ts";
import type { ClientNetwork } from "./client-network.ts";
import { Listings, listedBucket } from "./listings.ts";
import { ConsistentCalls, Increments } from "./updates.ts";
import {
  CallOrder,
  LastWriteWins,
  lwwBucket,
  MultiKeyCalls,
  SessionReads,
  timeoutMs,
  type Workload,
  type WorkloadDeps,
} from "./workloads.ts";

const pauseMsMax = 100;
const hourMs = 3_600_000;
/** How far the clients' wall clock is ahead of the nodes'. */
const clockOffsetsMs = [0, 0, 0, -3_000, -hourMs, hourMs];

export class RealClients {
  readonly violations: string[] = [];
  /** The number of workload steps that have finished. */
  steps = 0;
  readonly #network: ClientNetwork;
  readonly #seed: number;
  readonly #random: Random;
  #workloads: readonly Workload[] = [];
  #loops: Promise<unknown> = Promise.resolve();

  constructor(network: ClientNetwork, seed: number) {
    this.#network = network;
    this.#seed = seed;
    this.#random = randomStream(seed, "real clients");
  }

  /** Connects the clients, and runs the steps that need a cluster without other faults. */
  async prepare(consistent: ConsistentWorkload): Promise<void> {
    const network = this.#network;
    network.globals.clock.setOffset(clockOffsetsMs[this.#random.below(clockOffsetsMs.length)]!);
    const [lww, order, rival, session] = [
      await this.#connect("lww"),
      await this.#connect("order"),
      await this.#connect("rival"),
      await this.#connect("session"),
    ];
    await network.settle(lww.client.createBucket(lwwBucket, { resolver: "lww" }));
    await network.settle(lww.client.createBucket(listedBucket, { r: 1 }));
    await network.cluster.pollUntil(() => network.cluster.isStable, 10_000);
    const lastWriteWins = new LastWriteWins(lww);
    const callOrder = new CallOrder(order, rival.client);
    this.#workloads = [
      lastWriteWins,
      callOrder,
      new SessionReads(session),
      new MultiKeyCalls(rival),
      new Listings(session),
      new ConsistentCalls(lww, consistent),
      new ConsistentCalls(order, consistent),
      new Increments(rival),
    ];
    await lastWriteWins.overtakeTimedOutWrite();
    if (this.#seed % 4 === 3) await lastWriteWins.overtakeHedgedWrite();
    await network.settle(lastWriteWins.verify());
    for (let i = 0; i < 8; i++) await network.settle(callOrder.step());
  }

  /** Starts one closed loop per workload. The loops end after `ms`. */
  start(ms: number): void {
    const { cluster } = this.#network;
    const until = cluster.timeline.now + ms;
    const loop = async (workload: Workload): Promise<void> => {
      while (cluster.timeline.now < until) {
        await workload.step();
        this.steps += 1;
        await cluster.pause(1 + this.#random.below(pauseMsMax));
      }
    };
    this.#loops = Promise.all(this.#workloads.map(loop));
  }

  async finish(): Promise<void> {
    await this.#network.settle(this.#loops);
  }

  async verify(): Promise<void> {
    for (const workload of this.#workloads) await this.#network.settle(workload.verify());
  }

  async #connect(name: string): Promise<WorkloadDeps> {
    const network = this.#network;
    const random = randomStream(this.#seed, `client ${name}`);
    // With routing "any", a node that does not own the key forwards the write.
    const routing = random.below(3) === 0 ? "any" : "aware";
    // Quorums intersect only within one data centre.
    const dc = network.cluster.ring.members[0]?.dc;
    const client = await network.connect({ timeoutMs, routing, dc });
    return { network, random, client, violations: this.violations };
  }
}
