/**
 * Checks that a sole member's `scan`, `keys`, `count` and `getMany` each read one instant. Transactions move
 * values from one key to another, so every instant has each value exactly once. A read that mixed two
 * instants would miss a value that has moved to a key that it had passed, or find one twice.
 */

import type { Bucket, Client } from "../../../src/client/api.ts";
import { unlessFailed } from "./register.ts";
import type { Workload, WorkloadDeps } from "./workload.ts";

const bucketName = "moved";
const keys = Array.from({ length: 12 }, (_, i) => `slot/${String(i).padStart(2, "0")}`);
const values = ["a", "b", "c", "d", "e", "f"];
const utf8 = { valueEncoding: "utf8", keyEncoding: "utf8" } as const;

type Slots = Bucket<string>;

export class MovedKeys implements Workload {
  readonly lockedKeys = keys.map((key) => `${bucketName}/${key}`);
  readonly #deps: WorkloadDeps;
  /** The key of each value, as far as the acknowledged moves show. */
  #places = keys.filter((_, i) => i % 2 === 0);

  constructor(deps: WorkloadDeps) {
    this.#deps = deps;
  }

  async prepare(): Promise<void> {
    const { client } = this.#deps;
    await client.createBucket(bucketName, { consistent: true });
    const sets = values.map((value, i) => ({ type: "set", key: this.#places[i]!, value }) as const);
    await slotsOf(client).atomic(sets);
  }

  /** One of the two clients stands for the opener that runs the node, and the other for a second process. */
  async step(): Promise<void> {
    const { client, rival, random, network } = this.#deps;
    let isReading = true;
    const reads = Promise.all([client, rival].map((one) => unlessFailed(this.#read(slotsOf(one)))));
    const writer = slotsOf(random.below(2) === 0 ? client : rival);
    const moves = (async () => {
      for (let left = 6; left > 0 && isReading; left--) await unlessFailed(this.#move(writer));
    })();
    await reads;
    isReading = false;
    await moves;
    await network.cluster.pause(random.below(400));
  }

  async #move(slots: Slots): Promise<void> {
    const { random } = this.#deps;
    const index = random.below(values.length);
    const free = keys.filter((key) => !this.#places.includes(key));
    const [from, to] = [this.#places[index]!, free[random.below(free.length)]!];
    const { value, version } = await slots.get(from);
    if (value === undefined || version === undefined) {
      // A move that failed has been applied.
      const found = await slots.atomic(keys.map((key) => ({ type: "get", key }) as const));
      const places = keys.filter((_, i) => found[i]!.value !== undefined);
      if (places.length === values.length) this.#places = places;
      return;
    }
    await slots.atomic([
      { type: "delete", key: from, ifVersion: version },
      { type: "set", key: to, value, ifAbsent: true },
    ]);
    this.#places[index] = to;
  }

  async #read(slots: Slots): Promise<void> {
    const { random, network, consistentViolations } = this.#deps;
    const { cluster } = network;
    const storeOf = () => cluster.hostOf(cluster.ids[0]!)?.incarnation?.store;
    const storeBefore = storeOf();
    const call = (["scan", "keys", "count", "getMany"] as const)[random.below(4)]!;
    const range = { prefix: random.below(2) === 0 ? "slot/" : "" };
    const reverse = random.below(2) === 0;
    const slowly = async <T>(items: AsyncIterable<T>): Promise<T[]> => {
      const all: T[] = [];
      for await (const item of items) {
        all.push(item);
        await cluster.pause(random.below(4));
      }
      return all;
    };
    let found: readonly (string | undefined)[] | number;
    if (call === "count") found = await slots.count(range);
    else if (call === "keys") found = (await slowly(slots.keys({ ...range, reverse }))).length;
    else if (call === "scan")
      found = (await slowly(slots.scan({ ...range, reverse }))).map(([, { value }]) => value);
    else found = (await slots.getMany(keys)).flatMap(({ value }) => value ?? []);
    // A scan continues with the current data after its node has restarted. The other calls start again.
    const hasResumed = (call === "scan" || call === "keys") && storeOf() !== storeBefore;
    if (cluster.ids.length > 1 || hasResumed) return;
    const isWhole =
      typeof found === "number" ? found === values.length : `${found.toSorted()}` === `${values}`;
    if (!isWhole)
      consistentViolations.push(`a sole member's ${call} found ${found} of the values ${values}`);
  }
}

function slotsOf(client: Client): Slots {
  return client.bucket(bucketName, utf8);
}
