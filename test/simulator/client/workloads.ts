/** Workloads of real clients. Each uses its own keys and checks one promise of the client. */
import type { Bucket, Client, Session } from "../../../src/client/api.ts";
import { retriedOperationsMax } from "../../../src/core/base/limits.ts";
import type { Random } from "../../../src/core/base/random.ts";
import { messageOf } from "../../../src/errors.ts";
import type { SimCluster } from "../cluster.ts";
import type { ClientNetwork } from "./client-network.ts";
import { Register, unlessFailed } from "./register.ts";

export const lwwBucket = "lww";
const plainBucket = "plain";
export const timeoutMs = 2_000;
const utf8 = { valueEncoding: "utf8" } as const;

export interface WorkloadDeps {
  readonly network: ClientNetwork;
  readonly random: Random;
  readonly client: Client;
  /** Output array. */
  readonly violations: string[];
}

export interface Workload {
  /** Makes a few calls. Failed calls are expected under faults. */
  step(): Promise<void>;
  /** Checks the keys on a healthy, converged cluster. */
  verify(): Promise<void>;
}

/** In an `lww` bucket, the last acknowledged write wins, provided that the nodes' clocks agree. */
export class LastWriteWins implements Workload {
  readonly #deps: WorkloadDeps;
  readonly #bucket: Bucket<string>;
  readonly #finished: Register[] = [];
  #keyCount = 0;

  constructor(deps: WorkloadDeps) {
    this.#deps = deps;
    this.#bucket = deps.client.bucket(lwwBucket, utf8);
  }

  /** Each key gets only a few writes, because a later write would hide a late attempt. */
  async step(): Promise<void> {
    const register = this.#newRegister();
    let isCheckable = true;
    for (let left = 2 + this.#deps.random.below(3); left > 0; left--) {
      isCheckable &&= doClocksAgree(this.#deps.network.cluster);
      await this.#write(register);
    }
    if (isCheckable && doClocksAgree(this.#deps.network.cluster)) this.#finished.push(register);
  }

  /** A node reads a write after its client has timed out and another client has written the key. */
  async overtakeTimedOutWrite(): Promise<void> {
    const { network, random } = this.#deps;
    const { cluster } = network;
    const register = this.#newRegister();
    const node = cluster.ids[random.below(cluster.ids.length)]!;
    const client = await network.connect({ routing: "any", timeoutMs: 100 }, [node]);
    const delayMs = 2_000 + random.below(2_000);
    if (random.below(2) === 0) cluster.freeze(node);
    else network.holdRequests(node, delayMs);
    const resumed = cluster.pause(delayMs).then(() => cluster.thaw(node));
    const late = client.bucket(lwwBucket).put(register.key, register.nextValue());
    await network.settle(unlessFailed(late));
    await network.settle(Promise.all([this.#write(register), resumed]));
    await cluster.run(500);
    await client.close();
    this.#finished.push(register);
  }

  /** A paused owner reads the first attempt of a hedged put after the key has evicted its ID. */
  async overtakeHedgedWrite(): Promise<void> {
    const { network } = this.#deps;
    const { cluster } = network;
    const register = this.#newRegister();
    const { key } = register;
    const { context } = await network.settle(this.#bucket.put(key, register.nextValue()));
    // The next put with this context goes to the same coordinator.
    cluster.freeze(context.fastest);
    await network.settle(unlessFailed(this.#bucket.put(key, register.nextValue(), { context })));
    await network.settle(evictOperationIds(cluster, this.#bucket, key));
    await network.settle(this.#write(register));
    cluster.thaw(context.fastest);
    await cluster.run(3_000);
    this.#finished.push(register);
  }

  async verify(): Promise<void> {
    for (const register of this.#finished) {
      const { value } = await this.#bucket.get(register.key);
      this.#deps.violations.push(...register.check(value ? [value] : [], "an lww read"));
    }
  }

  #newRegister(): Register {
    return new Register(`lww-${++this.#keyCount}`);
  }

  async #write(register: Register): Promise<void> {
    const { network, random } = this.#deps;
    const method = (["put", "set", "delete"] as const)[random.below(3)]!;
    const { key } = register;
    const value = register.nextValue();
    // A delete needs a strict quorum to see the earlier writes, and so do those writes.
    const options = { strict: true };
    const isAcknowledged = await (method === "delete"
      ? register.record(undefined, this.#bucket.delete(key, options))
      : register.record(value, this.#bucket[method](key, value, options)));
    // A failed write is concurrent with later writes until its timeout has passed.
    await network.cluster.pause(isAcknowledged ? 1 : timeoutMs);
  }
}

/** A `set` or `delete` applies after the same client's earlier `update`, including its merge. */
export class CallOrder implements Workload {
  readonly #deps: WorkloadDeps;
  readonly #bucket: Bucket<string>;
  readonly #rival: Bucket<string>;
  readonly #finished: string[] = [];
  #keyCount = 0;

  /** `rival` writes concurrently, so that the update has siblings to merge. */
  constructor(deps: WorkloadDeps, rival: Client) {
    this.#deps = deps;
    this.#bucket = deps.client.bucket(plainBucket, utf8);
    this.#rival = rival.bucket(plainBucket, utf8);
  }

  async step(): Promise<void> {
    const { network, random } = this.#deps;
    const { cluster } = network;
    const key = `order-${++this.#keyCount}`;
    const strict = { strict: true };
    const startedAt = cluster.timeline.now;
    let rivalWrite: Promise<unknown> | undefined;
    const change = async (): Promise<string> => {
      rivalWrite ??= this.#rival.put(key, "rival", strict);
      await rivalWrite;
      return "earlier";
    };
    const resolve = (): string => "earlier, merged";
    const update = unlessFailed(this.#bucket.update(key, change, { ...strict, resolve }));
    await cluster.pause(random.below(10 * cluster.network.conditions.delayMsMax + 50));
    // If a clock is far off, a hedged set adds a sibling instead of overwriting.
    const isClockWrong = Math.abs(Date.now() - cluster.timeline.now) > 10_000;
    const later = await unlessFailed(
      random.below(2) === 0 || isClockWrong || !doClocksAgree(cluster)
        ? this.#bucket.delete(key, strict)
        : this.#bucket.set(key, "later", strict),
    );
    // A call that times out, and a merge that does, may still be applied afterwards.
    const isAcknowledged = (await update) !== undefined && later !== undefined;
    // The client may retry in another data centre, whose quorums do not overlap with the first's.
    const hasOneDc = new Set(cluster.ring.members.map(({ dc }) => dc)).size === 1;
    if (isAcknowledged && hasOneDc && cluster.timeline.now - startedAt < timeoutMs / 2)
      if (cluster.monitor.replies.checksStrictReads) this.#finished.push(key);
  }

  async verify(): Promise<void> {
    for (const key of this.#finished) {
      const { values } = await this.#bucket.get(key);
      if (values.some((value) => value.startsWith("earlier")))
        this.#deps.violations.push(`${key}: an update overtook a later call: [${values}]`);
    }
  }
}

/** A session reads its own writes and never goes back, and a healthy cluster never refuses it. */
export class SessionReads implements Workload {
  readonly #deps: WorkloadDeps;
  readonly #bucket: Bucket<string>;
  #session: Session<string>;
  readonly #registers = Array.from({ length: 6 }, (_, i) => new Register(`session-${i}`));
  /** The values that one read returned and a later read omitted. */
  readonly #superseded = new Set<string>();
  readonly #lastRead = new Map<string, readonly string[]>();

  constructor(deps: WorkloadDeps) {
    this.#deps = deps;
    this.#bucket = deps.client.bucket(plainBucket, utf8);
    this.#session = this.#bucket.session();
  }

  async step(): Promise<void> {
    const { random } = this.#deps;
    const register = this.#registers[random.below(this.#registers.length)]!;
    const { key } = register;
    const value = register.nextValue();
    const choice = random.below(8);
    if (choice === 0) this.#session = this.#bucket.session(this.#session.token);
    else if (choice === 1) await register.record(undefined, this.#session.delete(key));
    else if (choice === 2) await register.record(value, this.#session.set(key, value));
    else if (choice === 3) {
      const resolve = (): string => value;
      await register.record(value, this.#session.update(key, resolve, { resolve }));
    } else await unlessFailed(this.#read(register));
  }

  async verify(): Promise<void> {
    for (const register of this.#registers) {
      try {
        await this.#read(register);
        const value = register.nextValue();
        const stored = this.#session.set(register.key, value);
        await Promise.all([stored, register.record(value, stored)]);
      } catch (error) {
        this.#deps.violations.push(`${register.key}: a session failed: ${messageOf(error)}`);
      }
    }
  }

  async #read(register: Register): Promise<void> {
    const { key } = register;
    const { violations } = this.#deps;
    const { values } = await this.#session.get(key, { r: 1 });
    violations.push(...register.checkSiblings(values, "a session"));
    for (const value of values)
      if (this.#superseded.has(value)) violations.push(`${key}: a session read ${value} again`);
    for (const value of this.#lastRead.get(key) ?? [])
      if (!values.includes(value)) this.#superseded.add(value);
    this.#lastRead.set(key, values);
  }
}

/** Each key of a multi-key call has its own result, and an acknowledged one is not lost. */
export class MultiKeyCalls implements Workload {
  readonly #deps: WorkloadDeps;
  readonly #bucket: Bucket<string>;
  readonly #registers: Register[] = [];

  constructor(deps: WorkloadDeps) {
    this.#deps = deps;
    this.#bucket = deps.client.bucket(plainBucket, utf8);
  }

  /** Writes new keys, so that no later write hides a lost or repeated one. */
  async step(): Promise<void> {
    const { network, random } = this.#deps;
    const first = this.#registers.length;
    const registers = [0, 1, 2].map((i) => new Register(`batch-${first + i}`));
    const entries = registers.map((one) => [one.key, one.nextValue()] as const);
    const results = await this.#bucket[random.below(2) === 0 ? "putMany" : "setMany"](entries);
    for (const [i, result] of results.entries())
      await registers[i]!.record(
        entries[i]![1],
        result.ok ? Promise.resolve() : Promise.reject(result.error),
      );
    this.#registers.push(...registers);
    await unlessFailed(this.#bucket.getMany(registers.map(({ key }) => key)));
    await network.cluster.pause(timeoutMs / 4);
  }

  async verify(): Promise<void> {
    const found = await this.#bucket.getMany(this.#registers.map(({ key }) => key));
    for (const [i, register] of this.#registers.entries()) {
      const { values } = found[i]!;
      this.#deps.violations.push(...register.check(values, "getMany"));
    }
  }
}

/** Waits until a paused owner is reported down, then overwrites the key until its old IDs are gone. */
export async function evictOperationIds(
  cluster: SimCluster,
  bucket: Bucket<string>,
  key: string,
): Promise<void> {
  await cluster.pause(10_000);
  const batchSize = 32;
  for (let written = 0; written <= retriedOperationsMax; written += batchSize) {
    const values = Array.from({ length: batchSize }, (_, i) => `filler ${written + i}`);
    await Promise.all(values.map((value) => unlessFailed(bucket.put(key, value))));
  }
}

function doClocksAgree(cluster: SimCluster): boolean {
  return cluster.ids.every(
    (id) => Math.abs(cluster.clockOf(id).wall() - cluster.timeline.now) < 0.5,
  );
}
