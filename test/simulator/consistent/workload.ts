/** Clients that send random calls for consistent keys to random nodes. */

import type { NodeId } from "../../../src/core/base/ids.ts";
import type { Random } from "../../../src/core/base/random.ts";
import { Ring } from "../../../src/core/ring/ring.ts";
import { isEmpty } from "../../../src/core/versions/versions.ts";
import type { SimCluster } from "../cluster.ts";
import { pickNode, randomStream } from "../faults/schedule.ts";
import { versionsAt } from "../inspect.ts";
import type { Call } from "./model.ts";
import { keyNamed, Recorder, type Request } from "./recorder.ts";
import { hasRedisForm } from "./redis.ts";

const hotKeys = 2;
const coldKeys = 10;
const pauseMsMax = 120;
/** The gap between the values of sets, so that increments cannot turn one into another. */
const valueGap = 10_000;
/** GC waits for a restarted node to catch up, which times out after ten minutes. */
const collectionMsMax = 700_000;
/** Anti-entropy has copied every record to its other owners by then. */
const repairMs = 90_000;

export class ConsistentWorkload {
  readonly recorder: Recorder;
  /** One bucket per data centre. Each is named after its home. */
  readonly buckets: string[] = [];
  readonly #cluster: SimCluster;
  readonly #seed: number;
  readonly #lastVersions = new Map<string, string>();
  #sets = 0;

  constructor(cluster: SimCluster, seed: number) {
    this.#cluster = cluster;
    this.#seed = seed;
    this.recorder = new Recorder(cluster);
  }

  async prepare(): Promise<void> {
    const cluster = this.#cluster;
    for (const { id, dc } of cluster.ring.members) {
      if (this.buckets.includes(dc)) continue;
      await cluster.admin(id, "bucket-create", { name: dc, consistent: true });
      this.buckets.push(dc);
    }
    await cluster.pollUntil(() => cluster.isStable, 10_000);
  }

  /** Starts closed-loop clients that run for `ms`. */
  start(clients: number, ms: number): void {
    const cluster = this.#cluster;
    const until = cluster.timeline.now + ms;
    const loop = async (random: Random): Promise<void> => {
      while (cluster.timeline.now < until) {
        const node = pickNode(cluster.serving, random);
        const name = this.nextKey(random);
        const deadlineMs = 300 + random.below(1_200);
        if (node !== undefined) {
          const request = this.nextRequest(name, random);
          const isRedis = deadlineMs % 3 === 0 && hasRedisForm(request);
          const call = this.recorder.send(node, name, { ...request, isRedis }, deadlineMs);
          // A client that waited for a stuck node would leave the other nodes idle.
          await Promise.race([call.then((one) => this.onEnded(name, one)), cluster.pause(250)]);
        }
        await cluster.pause(1 + random.below(pauseMsMax));
      }
    };
    for (let i = 0; i < clients; i++) void loop(randomStream(this.#seed, `consistent ${i}`));
  }

  nextKey(random: Random): string {
    const bucket = this.buckets[random.below(this.buckets.length)];
    const isHot = random.below(3) > 0;
    return `${bucket}/${isHot ? `hot ${random.below(hotKeys)}` : `cold ${random.below(coldKeys)}`}`;
  }

  nextRequest(name: string, random: Random): Request {
    const choice = random.below(20);
    const ttlMs = random.below(4) === 0 ? 50 + random.below(1_500) : 0;
    const version = this.#lastVersions.get(name);
    const ifUnchanged = version === undefined ? "absent" : { version };
    if (choice < 8) return { kind: "get" };
    if (choice < 11) return { kind: "increment", ttlMs };
    if (choice < 12) return { kind: "expire", ttlMs };
    if (choice < 13) return { kind: "delete" };
    if (choice < 14) return { kind: "delete", condition: version ? { version } : "present" };
    const conditions = [
      undefined,
      undefined,
      "absent",
      "present",
      ifUnchanged,
      ifUnchanged,
    ] as const;
    return {
      kind: "set",
      value: ++this.#sets * valueGap,
      ttlMs,
      condition: conditions[choice - 14],
    };
  }

  onEnded(name: string, { version }: Call): void {
    if (version !== undefined) this.#lastVersions.set(name, version);
  }

  /** Reads and then deletes every key. On a healed cluster, each call must succeed. */
  async deleteAll(): Promise<string[]> {
    const cluster = this.#cluster;
    const { histories, failures } = this.recorder;
    const random = randomStream(this.#seed, "final calls");
    cluster.network.ignoresCuts = true;
    await cluster.run(500);
    const seesAllMembers = (id: NodeId): boolean =>
      cluster.coreOf(id).localStatus().unreachableMembers === 0;
    await cluster.pollUntil(() => cluster.serving.every(seesAllMembers), 10_000);
    const before = failures.length;
    let left = histories.size;
    const finish = async (name: string, node: NodeId): Promise<void> => {
      await this.recorder.send(node, name, { kind: "get" }, 5_000);
      await this.recorder.send(node, name, { kind: "delete" }, 5_000);
      left -= 1;
    };
    for (const name of histories.keys()) void finish(name, pickNode(cluster.serving, random)!);
    await cluster.runUntil(() => left === 0);
    return failures.slice(before).map((failure) => `after healing: ${failure}`);
  }

  /** Waits until tombstone GC has removed every record. Call after `deleteAll`. */
  async awaitCollection(): Promise<string[]> {
    const cluster = this.#cluster;
    const repairedAt = cluster.timeline.now + repairMs;
    const until = repairedAt + collectionMsMax;
    const ring = new Ring(cluster.ring, 0);
    for (const name of this.recorder.histories.keys()) {
      let isDeletedAgain = false;
      const key = keyNamed(name);
      for (const owner of ring.owners(ring.partitionOf(key))) {
        for (;;) {
          const versions = await versionsAt(cluster, owner, key);
          if (isEmpty(versions)) break;
          if (cluster.timeline.now >= until)
            return [`${name}: node ${owner} keeps ${JSON.stringify(versions)}`];
          // The delete of a key without any record writes nothing, so a write that timed out on a
          // minority can take effect after it. The checker verifies the value that this reads.
          if (
            !isDeletedAgain &&
            versions.siblings.length > 0 &&
            cluster.timeline.now >= repairedAt
          ) {
            isDeletedAgain = true;
            const failures = await this.deleteAll();
            if (failures.length > 0) return failures;
          }
          await cluster.run(500);
        }
      }
    }
    return [];
  }
}
