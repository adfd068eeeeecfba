/**
 * Workloads for the promises that concern a sequence of calls by one client, which the model of
 * single keys cannot express. Each uses its own keys.
 */

import type { Bucket, Client, Found, Session } from "../../../src/client/api.ts";
import { isClusterError, messageOf } from "../../../src/errors.ts";
import type { NodeId } from "../../../src/model/base/ids.ts";
import { keyOf } from "../../../src/model/base/key.ts";
import { retriedOperationsMax } from "../../../src/model/base/limits.ts";
import { decodeUnverifiedContext } from "../../../src/protocol/codec/signed-context.ts";
import { includesDot } from "../checkers/causality.ts";
import type { SimCluster } from "../harness/cluster.ts";
import { counterType, mapType } from "../reference/calls.ts";
import { ModelWorkload } from "../reference/workload.ts";
import { CallBurst } from "./call-bursts.ts";
import { Logs } from "./logs.ts";
import { MovedKeys } from "./moved-keys.ts";
import { Register, unlessFailed } from "./register.ts";
import { AbortedWrites, CrossedPatches, LongRuns, OwnerSets } from "./retry-workloads.ts";
import { Snapshots } from "./snapshots.ts";
import { UnawaitedCalls } from "./unawaited-calls.ts";
import { WatchedNewKeys } from "./watched-new-keys.ts";
import type { Workload, WorkloadDeps } from "./workload.ts";

const lwwBucket = "lww";
const plainBucket = "plain";
const accountsBucket = "accounts";
const accounts = ["a", "b", "c", "d"];
export const timeoutMs = 2_000;
const utf8 = { valueEncoding: "utf8" } as const;

export const workloads: Record<string, (deps: WorkloadDeps) => Workload> = {
  "last-write": (deps) => new LastWriteWins(deps),
  "call-order": (deps) => new CallOrder(deps),
  "unawaited-calls": (deps) => new UnawaitedCalls(deps),
  "call-burst": (deps) => new CallBurst(deps),
  session: (deps) => new SessionReads(deps),
  "equal-results": (deps) => new EqualResults(deps),
  "counter-model": (deps) => new ModelWorkload(deps, counterType),
  "map-model": (deps) => new ModelWorkload(deps, mapType),
  "crossed-patches": (deps) => new CrossedPatches(deps),
  "aborted-writes": (deps) => new AbortedWrites(deps),
  "long-runs": (deps) => new LongRuns(deps),
  "owner-sets": (deps) => new OwnerSets(deps),
  transfer: (deps) => new Transfers(deps),
  snapshot: (deps) => new Snapshots(deps),
  log: (deps) => new Logs(deps),
  "watched-new-keys": (deps) => new WatchedNewKeys(deps),
  "moved-keys": (deps) => new MovedKeys(deps),
};

/** In an `lww` bucket, the last acknowledged write wins, provided that the nodes' clocks agree. */
class LastWriteWins implements Workload {
  readonly #deps: WorkloadDeps;
  readonly #bucket: Bucket<string>;
  readonly #finished: Register[] = [];
  #keyCount = 0;

  constructor(deps: WorkloadDeps) {
    this.#deps = deps;
    this.#bucket = deps.client.bucket(lwwBucket, utf8);
  }

  prepare(): Promise<void> {
    return this.#deps.client.createBucket(lwwBucket, { resolver: "lww" });
  }

  /** Each key gets only a few writes, because a later write would hide a late attempt. */
  async step(): Promise<void> {
    const register = this.#newRegister();
    const { cluster } = this.#deps.network;
    const start = cluster.timeline.now;
    const skewed = nodesWithWrongClocks(cluster);
    for (let left = 2 + this.#deps.random.below(3); left > 0; left--) {
      await this.#write(register);
      skewed.push(...nodesWithWrongClocks(cluster));
    }
    const key = keyOf(lwwBucket, Buffer.from(register.key));
    const nodes = this.#deps.conditions.nodesOf(key, start, cluster.timeline.now);
    const hadWrongClock = skewed.some((id) => nodes.includes(id));
    if (cluster.exemptions.applies("lww-clock-error", hadWrongClock)) return;
    if (haveQuorumsOverlapped(cluster, lwwBucket, register.key)) this.#finished.push(register);
  }

  async verify(client: Client): Promise<void> {
    for (const register of this.#finished) {
      const { value } = await client.bucket(lwwBucket, utf8).get(register.key);
      this.#deps.report(
        lwwBucket,
        register.key,
        ...register.check(value ? [value] : [], "an lww read"),
      );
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
class CallOrder implements Workload {
  readonly #deps: WorkloadDeps;
  readonly #bucket: Bucket<string>;
  readonly #rival: Bucket<string>;
  readonly #finished: string[] = [];
  #keyCount = 0;

  /** The rival writes concurrently, so that the update has siblings to merge. */
  constructor(deps: WorkloadDeps) {
    this.#deps = deps;
    this.#bucket = deps.client.bucket(plainBucket, utf8);
    this.#rival = deps.rival.bucket(plainBucket, utf8);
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
    const later = await unlessFailed(
      random.below(2) === 0
        ? this.#bucket.delete(key, strict)
        : this.#bucket.set(key, "later", strict),
    );
    // A call that times out, and a merge that does, may still be applied afterwards.
    const isAcknowledged = (await update) !== undefined && later !== undefined;
    if (isAcknowledged && cluster.timeline.now - startedAt < timeoutMs / 2)
      if (haveQuorumsOverlapped(cluster, plainBucket, key)) this.#finished.push(key);
  }

  async verify(client: Client): Promise<void> {
    for (const key of this.#finished) {
      const { values } = await client.bucket(plainBucket, utf8).get(key);
      if (values.some((value) => value.startsWith("earlier")))
        this.#deps.report(plainBucket, key, `${key}: an update overtook a later call: [${values}]`);
    }
  }
}

/** A session reads its own writes and never goes back, and a healthy cluster never refuses it. */
class SessionReads implements Workload {
  readonly #deps: WorkloadDeps;
  readonly #bucket: Bucket<string>;
  #session: Session<string>;
  readonly #registers = Array.from({ length: 6 }, (_, i) => new Register(`session-${i}`));
  /** The values that one read returned and a later read omitted. */
  readonly #superseded = new Set<string>();
  readonly #lastRead = new Map<string, Found<string>>();
  /** When the session last read an unacknowledged write of each key. */
  readonly #uncertainReadAt = new Map<string, number>();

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

  async verify(client: Client): Promise<void> {
    this.#session = client.bucket(plainBucket, utf8).session(this.#session.token);
    for (const register of this.#registers) {
      try {
        await this.#read(register);
        const value = register.nextValue();
        const stored = this.#session.set(register.key, value);
        await Promise.all([stored, register.record(value, stored)]);
      } catch (error) {
        const { conditions } = this.#deps;
        const mayBeLost =
          isClusterError(error, "SESSION_NOT_SATISFIED") &&
          (this.#mayHaveReadLostWrite(register.key) || this.#hasReadLostAttempt(register.key));
        if (conditions.exemptions.applies("session-read-lost", mayBeLost)) continue;
        this.#deps.report(
          plainBucket,
          register.key,
          `${register.key}: a session failed: ${messageOf(error)}`,
        );
      }
    }
  }

  #mayHaveReadLostWrite(key: string): boolean {
    const readAt = this.#uncertainReadAt.get(key);
    return readAt !== undefined && this.#deps.conditions.held("down", readAt, readAt + timeoutMs);
  }

  /** Each attempt of a retried write has its own dot, and only the acknowledged one must survive a fault. */
  #hasReadLostAttempt(key: string): boolean {
    const found = this.#lastRead.get(key);
    if (found === undefined) return false;
    const { durability } = this.#deps.network.cluster.monitor;
    const context = decodeUnverifiedContext(found.context.bytes);
    return found.values
      .flatMap((value) => durability.lostAttemptsOf(keyOf(plainBucket, Buffer.from(key)), value))
      .some((dot) => includesDot(context, dot));
  }

  async #read(register: Register): Promise<void> {
    const { key } = register;
    const found = await this.#session.get(key, { r: 1 });
    const { values } = found;
    const violations = register.checkSiblings(values, "a session");
    for (const value of values)
      if (this.#superseded.has(value)) violations.push(`${key}: a session read ${value} again`);
    this.#deps.report(plainBucket, key, ...violations);
    for (const value of this.#lastRead.get(key)?.values ?? [])
      if (!values.includes(value)) this.#superseded.add(value);
    this.#lastRead.set(key, found);
    if ((values.length > 0 ? values : [undefined]).some((value) => register.isUncertain(value)))
      this.#uncertainReadAt.set(key, this.#deps.network.cluster.timeline.now);
  }
}

/** Concurrent calls of `modify` each apply once or cause CONFLICT, also if their results are equal. */
class EqualResults implements Workload {
  readonly #deps: WorkloadDeps;
  readonly #tallies: { readonly key: string; min: number; max: number; degraded: number }[] = [];

  constructor(deps: WorkloadDeps) {
    this.#deps = deps;
  }

  async step(): Promise<void> {
    const { client, rival, random } = this.#deps;
    if (this.#tallies.length === 0 || random.below(4) === 0)
      this.#tallies.push({ key: `tally-${this.#tallies.length}`, min: 0, max: 0, degraded: 0 });
    const tally = this.#tallies.at(-1)!;
    const addOne = async (one: Client): Promise<void> => {
      try {
        const onDegraded = () => tally.degraded++;
        await one
          .bucket(plainBucket, utf8)
          .modify(tally.key, (old) => `${Number(old ?? 0) + 1}`, { onDegraded });
        tally.min += 1;
      } catch (error) {
        if (!isClusterError(error)) throw error;
        if (error.applied === "no") return;
      }
      tally.max += 1;
    };
    await Promise.all([client, rival].map(addOne));
  }

  async verify(client: Client): Promise<void> {
    for (const { key, min, max, degraded } of this.#tallies) {
      try {
        const total = Number(
          await client.bucket(plainBucket, utf8).modify(key, (old) => old ?? "0"),
        );
        const mayHaveLost = total < min && total >= min - degraded;
        if (this.#deps.conditions.exemptions.applies("degraded-modify", mayHaveLost)) continue;
        if (total < min || total > max)
          this.#deps.report(
            plainBucket,
            key,
            `${key}: modify counted ${total}, not ${min} to ${max}`,
          );
      } catch (error) {
        if (!isClusterError(error, "CONFLICT")) throw error;
      }
    }
  }
}

/** Transfers keep the sum of the accounts at 0, in each read-only transaction and in the last scan. */
class Transfers implements Workload {
  readonly lockedKeys = accounts.map((key) => `${accountsBucket}/${key}`);
  readonly #deps: WorkloadDeps;

  constructor(deps: WorkloadDeps) {
    this.#deps = deps;
  }

  prepare(): Promise<void> {
    const home = this.#deps.network.cluster.ring.members[0]?.dc;
    return this.#deps.client.createBucket(accountsBucket, { consistent: true, home });
  }

  async step(): Promise<void> {
    const { client, rival, random, network } = this.#deps;
    const run = (one: Client): Promise<unknown> => {
      const bucket = one.bucket(accountsBucket, utf8);
      return unlessFailed(random.below(3) === 0 ? this.#audit(bucket) : this.#transfer(bucket));
    };
    await Promise.all([client, rival].map(run));
    await network.cluster.pause(random.below(400));
  }

  async verify(client: Client): Promise<void> {
    const balances: (string | undefined)[] = [];
    for await (const [, { value }] of client.bucket(accountsBucket, utf8).scan())
      balances.push(value);
    this.#checkSum(balances, "the last scan");
  }

  #transfer(bucket: Bucket<string>): Promise<unknown> {
    const { random } = this.#deps;
    const [from, by] = [random.below(accounts.length), 1 + random.below(1_000)];
    const to = (from + 1 + random.below(accounts.length - 1)) % accounts.length;
    return bucket.atomic([
      { type: "increment", key: accounts[from]!, by: -by },
      { type: "increment", key: accounts[to]!, by },
    ]);
  }

  async #audit(bucket: Bucket<string>): Promise<void> {
    const results = await bucket.atomic(accounts.map((key) => ({ type: "get", key }) as const));
    this.#checkSum(
      results.map(({ value }) => value),
      "a transaction",
    );
  }

  #checkSum(balances: readonly (string | undefined)[], reader: string): void {
    if (balances.reduce((sum, balance) => sum + Number(balance ?? 0), 0) !== 0)
      this.#deps.consistentViolations.push(
        `${reader} read the balances ${balances}; their sum must be 0`,
      );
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

function nodesWithWrongClocks(cluster: SimCluster, errorMsMax = 0.5): NodeId[] {
  return cluster.ids.filter(
    (id) => Math.abs(cluster.clockOf(id).wall() - cluster.timeline.now) >= errorMsMax,
  );
}

function haveQuorumsOverlapped({ monitor }: SimCluster, bucket: string, key: string): boolean {
  return monitor.strictQuorums.haveOverlapped(keyOf(bucket, Buffer.from(key)));
}
