/** Listings are sorted and within their bounds under faults, and every node's key index is complete. */
import type { Bucket } from "../../../src/client/api.ts";
import { unlessFailed } from "./register.ts";
import { timeoutMs, type Workload, type WorkloadDeps } from "./workloads.ts";

/** Created with r = 1, so that a node lists its own keys without help from another replica. */
export const listedBucket = "listed";
const utf8 = { keyEncoding: "utf8" } as const;

export class Listings implements Workload {
  readonly #deps: WorkloadDeps;
  readonly #bucket: Bucket<string>;
  readonly #keys: string[] = [];

  constructor(deps: WorkloadDeps) {
    this.#deps = deps;
    this.#bucket = deps.client.bucket(listedBucket, { valueEncoding: "utf8" });
  }

  async step(): Promise<void> {
    const { network, random, violations } = this.#deps;
    const key = `${random.below(100)}-${this.#keys.length}`;
    this.#keys.push(key);
    await unlessFailed(this.#bucket.put(key, key));
    const victim = this.#keys[random.below(this.#keys.length)]!;
    if (random.below(3) === 0) await unlessFailed(this.#bucket.delete(victim));
    const [gte, reverse] = [`${random.below(100)}`, random.below(2) === 0];
    const limit = 1 + random.below(8);
    const listed = await unlessFailed(collect(this.#bucket.keys({ gte, reverse, limit, ...utf8 })));
    const expected = [...new Set(listed)].filter((one) => one >= gte && this.#keys.includes(one));
    if (reverse) expected.sort().reverse();
    else expected.sort();
    if (listed !== undefined && `${listed}` !== `${expected.slice(0, limit)}`)
      violations.push(`a listing of ${limit} keys from ${gte} returned [${listed}]`);
    await network.cluster.pause(timeoutMs / 2);
  }

  async verify(): Promise<void> {
    const { network, violations } = this.#deps;
    const found = await this.#bucket.getMany(this.#keys);
    const expected = this.#keys.filter((_, i) => found[i]!.values.length > 0).sort();
    const { ring, live } = network.cluster;
    for (const { id, state } of ring.members) {
      if (state !== "member" || !live.includes(id)) continue;
      const client = await network.connect({ routing: "any", timeoutMs }, [id]);
      const listed = await collect(client.bucket(listedBucket).keys({ gte: "", ...utf8 }));
      await client.close();
      if (`${listed}` !== `${expected}`)
        violations.push(`node ${id} listed [${listed}], but gets found [${expected}]`);
    }
  }
}

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = [];
  for await (const item of items) all.push(item);
  return all;
}
