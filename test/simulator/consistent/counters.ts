/** Clients that increment keys of an ordinary bucket. No increment may be lost or repeated. */
import type { Random } from "../../../src/core/base/random.ts";
import { numberOf } from "../../../src/core/updates/counter.ts";
import type { SimCluster } from "../cluster.ts";
import { pickNode, randomStream } from "../faults/schedule.ts";
import { commandFor } from "./recorder.ts";

const pauseMsMax = 300;

export class CounterWorkload {
  readonly #cluster: SimCluster;
  readonly #seed: number;
  readonly #counters = ["/counter 1", "/counter 2"].map((name) => ({ name, min: 0, max: 0 }));

  constructor(cluster: SimCluster, seed: number) {
    this.#cluster = cluster;
    this.#seed = seed;
  }

  start(clients: number, ms: number): void {
    const cluster = this.#cluster;
    const until = cluster.timeline.now + ms;
    const loop = async (random: Random): Promise<void> => {
      while (cluster.timeline.now < until) {
        await this.#increment(random);
        await cluster.pause(1 + random.below(pauseMsMax));
      }
    };
    for (let i = 0; i < clients; i++) void loop(randomStream(this.#seed, `counter ${i}`));
  }

  /** Checks the totals on a converged cluster. */
  async verify(): Promise<string[]> {
    const cluster = this.#cluster;
    const violations: string[] = [];
    for (const { name, min, max } of this.#counters) {
      const get = commandFor(cluster, name, { kind: "get" }, 0, 5_000);
      const result = await cluster.runRequest(cluster.serving[0]!, get);
      const total = result?.kind === "found" ? numberOf(result.values) : undefined;
      if (total === undefined || total < min || total > max)
        violations.push(`${name} is ${total}, but must be from ${min} to ${max}`);
    }
    return violations;
  }

  async #increment(random: Random): Promise<void> {
    const cluster = this.#cluster;
    const node = pickNode(cluster.serving, random);
    if (node === undefined) return;
    const counter = this.#counters[random.below(this.#counters.length)]!;
    const command = commandFor(
      cluster,
      counter.name,
      { kind: "increment" },
      random.below(2 ** 32),
      800,
    );
    counter.max += 1;
    const result = await cluster.request(node, command);
    if (result?.kind === "stored") counter.min += 1;
    else if (result?.kind === "failed" && result.applied === "no") counter.max -= 1;
  }
}
