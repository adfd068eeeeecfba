/** The executor of a cluster of one member with n = 3, as `open` creates it. */
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { EngineError } from "../../../native-free-engine/errors.ts";
import { WalWriter } from "../../../native-free-engine/wal/writer.ts";
import { promisesAfterRestore } from "../../../src/core/consistent/promises.ts";
import type { Effect } from "../../../src/core/events.ts";
import type { Failed } from "../../../src/model/base/failure.ts";
import { findBucket } from "../../../src/model/ring/buckets.ts";
import type { Update } from "../../../src/model/updates/update.ts";
import { lockSiblingOf } from "../../../src/model/versions/locks.ts";
import { atomicCommand, type Result } from "../../../src/protocol/commands.ts";
import type { Commit, LocalRefusal, LocalUpdate } from "../../../src/protocol/local-calls.ts";
import { NewestRecords } from "../../../src/store/records/newest-records.ts";
import { isLongRun } from "../../support/test-size.ts";
import type { SimClusterOptions } from "../harness/cluster-options.ts";
import { textOf } from "../harness/workload.ts";
import { commandFor, keyNamed } from "./recorder.ts";
import { redisUpdateFor } from "./redis.ts";
import { fill, get, increment, Scenario, set } from "./scenario.ts";
import { disableExecutor } from "./without-executor.ts";

const names = ["locks/a", "locks/b", "locks/c"];

function startSole(options: Partial<SimClusterOptions> = {}): Promise<Scenario> {
  return Scenario.start({ nodes: 1, ...options });
}

/** Cuts the power, and starts the node again. */
async function restart({ cluster }: Scenario, survival = 0): Promise<void> {
  cluster.crash(1, survival);
  await cluster.restart(1);
  await cluster.run(1_500);
}

/** Collects the executor's writes of records and of its ballot. */
function recordWrites(): string[] {
  const writes: string[] = [];
  for (const name of ["write", "writeAtomically", "writeMetadata"] as const) {
    const original = NewestRecords.prototype[name];
    const spy = vi.spyOn(NewestRecords.prototype, name).mockImplementation(function (...args) {
      writes.push(name === "writeMetadata" ? "ballot" : "records");
      return original.apply(this, args);
    });
    onTestFinished(() => spy.mockRestore());
  }
  return writes;
}

/** Counts the locks that leaders store from now on. */
function countLocks({ cluster }: Scenario): { count: number } {
  const locks = { count: 0 };
  cluster.beforeEffect = (_, effect) => {
    if (effect.kind === "store" && effect.work.kind === "replicate")
      locks.count += effect.work.writes.filter(({ versions }) => lockSiblingOf(versions)).length;
  };
  return locks;
}

function executorOf({ cluster }: Scenario) {
  cluster.timeline.markAsyncWork();
  return cluster.hostOf(1)!.incarnation!.executor;
}

function ended(scenario: Scenario, commit: Commit | undefined): Promise<Failed | undefined> {
  return scenario.settle(new Promise((resolve) => commit!.onEnd(resolve)));
}

function setTo(text: string): Update {
  const value = Buffer.from(text);
  return { kind: "set", value, ttlMs: undefined, expiresAt: undefined, condition: undefined };
}

const addOne: Update = {
  kind: "increment",
  by: 1,
  ttlMs: undefined,
  expiresAt: undefined,
  initialTtlMs: undefined,
};

function transact(scenario: Scenario, request = increment): Promise<Result | undefined> {
  return scenario.settle(scenario.recorder.transact(1, names, request, 4_000));
}

async function readAll(scenario: Scenario, node = 1): Promise<unknown[]> {
  const reads = names.map((name) => scenario.recorder.send(node, name, get, 8_000));
  const calls = await scenario.settle(Promise.all(reads));
  return calls.map(({ outcome, result }) => (outcome === "ok" ? result : outcome));
}

async function scan({ cluster }: Scenario): Promise<unknown> {
  const range = { gte: new Uint8Array(0), lt: undefined };
  const query = { bucket: "locks", range, reverse: false, keysOnly: false, limit: 20 };
  const page = await cluster.runRequest(1, { kind: "range", ...query, deadlineMs: 4_000 });
  if (page?.kind !== "page") return page;
  return page.entries.map(({ versions }) => Number(textOf(versions.siblings[0]!.value)));
}

/** Calls `action` before the node's `count`th write of consistent keys from now on. */
function atWrite({ cluster }: Scenario, count: number, action: () => void): void {
  let remaining = count;
  cluster.beforeEffect = (node, effect: Effect) => {
    const isWrite =
      effect.kind === "execute" || (effect.kind === "store" && effect.work.kind === "replicate");
    if (node === 1 && isWrite && --remaining === 0) action();
  };
}

/** Returns the number of syncs of `count` calls, after three calls of which the first saves the ballot. */
async function countSyncs(count: number, call: () => Promise<unknown>): Promise<number> {
  for (let i = 0; i < 3; i++) await call();
  const spies = (["sync", "syncSync"] as const).map((one) => vi.spyOn(WalWriter.prototype, one));
  for (let i = 0; i < count; i++) await call();
  const syncs = spies.flatMap(({ mock }) => mock.calls).length;
  for (const spy of spies) spy.mockRestore();
  return syncs;
}

describe("reads", () => {
  test.each([
    { disk: "with space", freeBytes: 1 << 29 },
    { disk: "without any space", freeBytes: 0 },
  ])("write nothing after a start, on a disk $disk", async ({ freeBytes }) => {
    const scenario = await startSole();
    await transact(scenario, set(7));
    await scenario.cluster.run(100);
    await scenario.call(1, { kind: "delete" });
    await restart(scenario, 1);
    await fill(scenario, 1, freeBytes);
    const writes = recordWrites();
    expect(await readAll(scenario)).toEqual([7, 7, 7]);
    expect(await scenario.call(1, get)).toMatchObject({ outcome: "ok", result: undefined });
    expect(await scenario.call(1, { ...get, isRedis: true })).toMatchObject({ outcome: "ok" });
    expect(await transact(scenario, get)).toMatchObject({ kind: "atomic" });
    expect(await scan(scenario)).toEqual([7, 7, 7]);
    expect(writes).toEqual([]);
  });

  test("succeed behind a write whose ballot has no space", async () => {
    const scenario = await startSole();
    await scenario.call(1, set(1));
    await restart(scenario);
    await fill(scenario, 1, 0);
    const calls = [set(2), get].map((one) => scenario.recorder.send(1, scenario.name, one));
    expect(await scenario.settle(Promise.all(calls))).toMatchObject([
      { outcome: "failed" },
      { outcome: "ok", result: 1 },
    ]);
  });

  test("do not reveal a timed-out write before its sync", async () => {
    const scenario = await startSole();
    await scenario.call(1, set(1));
    scenario.cluster.setSyncDelay(1, Infinity);
    expect(await scenario.call(1, set(2), 500)).toMatchObject({ outcome: "unknown" });
    await scenario.cluster.run(6_000);
    await scenario.call(1, get);
    await restart(scenario);
    expect(await scenario.call(1, get)).toMatchObject({ result: 1 });
    expect(scenario.recorder.check()).toEqual([]);
  });

  test("return the latest write after a join, and after a shrink to one member", async () => {
    const scenario = await startSole();
    const { cluster } = scenario;
    await transact(scenario);
    await restart(scenario);
    expect(await readAll(scenario)).toEqual([1, 1, 1]);
    for (let i = 0; i < 2; i++) {
      await cluster.join(1);
      expect(await cluster.pollUntil(() => cluster.isStable, 60_000)).toBe(true);
    }
    await transact(scenario);
    for (const node of [1, 2]) {
      await cluster.admin(3, "leave", { node });
      expect(await cluster.pollUntil(() => cluster.isStable, 60_000)).toBe(true);
    }
    expect(await readAll(scenario, 3)).toEqual([2, 2, 2]);
    expect(cluster.hostOf(3)!.incarnation!.executor.isActive).toBe(false);
    cluster.crash(3, 0);
    await cluster.restart(3);
    await cluster.run(1_500);
    expect(cluster.hostOf(3)!.incarnation!.executor.isActive).toBe(true);
    expect(await readAll(scenario, 3)).toEqual([2, 2, 2]);
    expect(scenario.recorder.checkTogether()).toBeUndefined();
  });
});

describe("an expiry", () => {
  test("is written before it is revealed", async () => {
    const scenario = await startSole();
    await scenario.call(1, set(1, 1_000));
    await restart(scenario);
    expect(await scenario.call(1, get)).toMatchObject({ outcome: "ok", result: undefined });
    scenario.cluster.clockOf(1).jump(-60_000);
    await restart(scenario);
    expect(await scenario.call(1, get)).toMatchObject({ outcome: "ok", result: undefined });
  });

  test.each([
    { when: "after a write", restarts: false },
    { when: "after a start", restarts: true },
  ])("without disk space is kept in memory and written later, $when", async ({ restarts }) => {
    const scenario = await startSole();
    const { cluster } = scenario;
    const absent = { outcome: "ok", result: undefined };
    await scenario.call(1, set(1, 3_000));
    if (restarts) await restart(scenario);
    await fill(scenario, 1, 0);
    await cluster.run(3_000);
    expect(await scenario.call(1, get)).toMatchObject(absent);
    cluster.clockOf(1).jump(-60_000);
    await cluster.run(2_000);
    expect(await scenario.call(1, get)).toMatchObject(absent);
    expect(await scan(scenario)).toEqual([]);
    expect(executorOf(scenario).read(keyNamed(scenario.name))?.value).toBeUndefined();
    await fill(scenario, 1, 1 << 29);
    await cluster.run(5_000);
    await restart(scenario);
    expect(await scenario.call(1, get)).toMatchObject(absent);
  });

  test.runIf(isLongRun)(
    "without disk space is written after a join, so that owners with slow clocks keep it",
    async () => {
      const scenario = await startSole();
      const { cluster, recorder } = scenario;
      const keys = Array.from({ length: 600 }, (_, i) => `locks/${i}`);
      const callAll = (node: number, request) =>
        scenario.settle(Promise.all(keys.map((key) => recorder.send(node, key, request, 8_000))));
      const absent = keys.map(() => ({ outcome: "ok", result: undefined }));
      await callAll(1, set(1, 3_000));
      await restart(scenario, 1);
      await fill(scenario, 1, 0);
      await cluster.run(3_000);
      expect(await callAll(1, get)).toMatchObject(absent);
      cluster.setCapacity(1, 1 << 30);
      cluster.clockOf(await cluster.join(1)).jump(-50_000);
      expect(await cluster.pollUntil(() => cluster.isStable, 60_000)).toBe(true);
      await cluster.run(1_500);
      await cluster.admin(1, "leave", { node: 1 });
      expect(await cluster.pollUntil(() => cluster.isStable, 60_000)).toBe(true);
      expect(await callAll(2, get)).toMatchObject(absent);
    },
  );

  test("is written by a transaction that changes nothing else", async () => {
    const scenario = await startSole();
    const { cluster } = scenario;
    await scenario.settle(scenario.recorder.send(1, names[0]!, set(1, 1_000)));
    await cluster.run(2_000);
    const operations = names.map((name) => ({
      key: keyNamed(name),
      update: { kind: "delete", condition: undefined } as const,
      condition: undefined,
    }));
    const command = atomicCommand(operations, { at: 1, nonce: 1, retried: false }, 4_000);
    expect(await cluster.runRequest(1, command)).toMatchObject({ kind: "atomic" });
    cluster.clockOf(1).jump(-60_000);
    await restart(scenario);
    expect(await readAll(scenario)).toEqual([undefined, undefined, undefined]);
  });
});

describe("a transaction of 3 keys", () => {
  test("costs one sync", async () => {
    const scenario = await startSole();
    expect(await countSyncs(20, () => transact(scenario))).toBe(20);
  });

  test("survives a power cut after its reply, across memtable switches", async () => {
    const scenario = await startSole({ memtableBytes: 8 << 10 });
    let count = 0;
    for (const transactions of [1, 5, 9, 13, 17]) {
      for (let i = 0; i < transactions; i++, count++) await transact(scenario);
      await restart(scenario);
      expect(await readAll(scenario)).toEqual([count, count, count]);
    }
  });

  test("is one write of the store, also as the first after a start", async () => {
    const scenario = await startSole();
    await restart(scenario);
    const writes = recordWrites();
    await transact(scenario);
    expect(writes).toEqual(["ballot", "records"]);
  });

  test("stores no lock while other requests keep its keys busy", async () => {
    const scenario = await startSole();
    const { recorder } = scenario;
    const locks = countLocks(scenario);
    let isDone = false;
    const counts = [...names, ...names].map(async (name) => {
      let count = 0;
      for (; !isDone; count++) await recorder.send(1, name, increment);
      return count;
    });
    for (let i = 0; i < 10; i++) expect(await transact(scenario)).toMatchObject({ kind: "atomic" });
    isDone = true;
    const added = await scenario.settle(Promise.all(counts));
    expect(Math.min(...added)).toBeGreaterThan(4);
    expect(await readAll(scenario)).toEqual(names.map((_, i) => 10 + added[i]! + added[i + 3]!));
    expect(locks.count).toBe(0);
  });

  test("is atomic if power fails after any append to the WAL, across memtable switches", async () => {
    const scenario = await startSole({ memtableBytes: 8 << 10, diskMsMax: 4 });
    const { cluster, recorder } = scenario;
    const keys = Array.from({ length: 100 }, (_, i) => `locks/${"k".repeat(100)}${i}`);
    for (let cutAtMs = 0; cutAtMs < 10; cutAtMs += 1) {
      await scenario.settle(recorder.transact(1, keys, increment, 4_000));
      atWrite(scenario, 1, () => cluster.timeline.after(cutAtMs, () => cluster.crash(1, 1)));
      void recorder.transact(1, keys, increment, 4_000);
      await cluster.run(200);
      await restart(scenario);
      const reads = keys.map((key) => recorder.send(1, key, get, 8_000));
      const calls = await scenario.settle(Promise.all(reads));
      expect(new Set(calls.map(({ result }) => result)).size, `at ${cutAtMs} ms`).toBe(1);
    }
  });

  test("is refused whole by a full disk", async () => {
    const scenario = await startSole();
    await transact(scenario, set(1));
    await fill(scenario, 1);
    expect(await transact(scenario, set(1_000))).toMatchObject({
      code: "DISK_FULL",
      applied: "no",
    });
    expect(await readAll(scenario)).toEqual([1, 1, 1]);
  });

  test.each([0, 0.5, 1])(
    "is whole after a power cut at any write of an older release's locks, if %f of the unsynced data survives",
    async (survival) => {
      const scenario = await startSole();
      for (let write = 1; write <= 5; write++) {
        const enableExecutor = disableExecutor();
        await transact(scenario);
        await scenario.cluster.run(100);
        atWrite(scenario, write, () => scenario.cluster.crash(1, survival));
        await transact(scenario);
        await scenario.cluster.run(100);
        expect(scenario.cluster.live).toEqual([]);
        enableExecutor();
        await restart(scenario);
        // The last key is not the primary.
        const { value, commit } = executorOf(scenario).read(keyNamed(names[2]!))!;
        const last = Number(textOf(value!.value));
        if (commit !== undefined) await ended(scenario, commit);
        expect(await readAll(scenario)).toEqual([last, last, last]);
      }
      expect(scenario.recorder.checkTogether()).toBeUndefined();
    },
  );

  test("finishes the commit whose locks a crash has left on its keys", async () => {
    const scenario = await startSole();
    const enableExecutor = disableExecutor();
    await transact(scenario);
    await scenario.cluster.run(100);
    // The fourth write unlocks the keys other than the primary.
    atWrite(scenario, 4, () => scenario.cluster.crash(1, 1));
    await transact(scenario);
    await scenario.cluster.run(100);
    enableExecutor();
    await restart(scenario);
    expect(await transact(scenario)).toMatchObject({ kind: "atomic" });
    expect(await readAll(scenario)).toEqual([3, 3, 3]);
  });

  test("is atomic if a join begins as it runs", async () => {
    const scenario = await startSole();
    const { cluster } = scenario;
    await transact(scenario);
    await cluster.run(100);
    let isAtWork = false;
    cluster.beforeEffect = (_, effect) => {
      isAtWork ||= effect.kind === "execute";
    };
    const running = scenario.recorder.transact(1, names, increment, 8_000);
    await cluster.runUntil(() => isAtWork);
    await cluster.join(1);
    expect(await scenario.settle(running)).toMatchObject({ kind: "atomic" });
    await restart(scenario);
    expect(await cluster.pollUntil(() => cluster.isStable, 60_000)).toBe(true);
    expect(await readAll(scenario, 2)).toEqual([2, 2, 2]);
  });

  test("takes locks if it begins while a join's ring is saved", async () => {
    const scenario = await startSole();
    const { cluster } = scenario;
    await transact(scenario);
    let [running, wasActive] = [undefined as Promise<unknown> | undefined, true];
    cluster.beforeEffect = (_, effect) => {
      if (effect.kind !== "store" || effect.work.kind !== "save-meta") return;
      if (effect.work.name !== "ring" || running !== undefined) return;
      wasActive = executorOf(scenario).isActive;
      running = cluster.pause(0).then(() => scenario.recorder.transact(1, names, increment, 8_000));
    };
    await cluster.join(1);
    expect(wasActive).toBe(false);
    expect(await scenario.settle(running!)).toMatchObject({ kind: "atomic" });
    expect(await readAll(scenario)).toEqual([2, 2, 2]);
  });

  test("is atomic if it begins while a join's ring is saved, and power then fails", async () => {
    const syncMs = 300;
    for (let cutAtMs = 0; cutAtMs <= 4 * syncMs; cutAtMs += syncMs / 2) {
      const scenario = await startSole();
      const { cluster } = scenario;
      await transact(scenario);
      await cluster.run(100);
      cluster.beforeEffect = (node, effect) => {
        if (node !== 1 || effect.kind !== "store") return;
        if (effect.work.kind !== "save-meta" || effect.work.name !== "ring") return;
        cluster.beforeEffect = () => {};
        cluster.setSyncDelay(1, syncMs);
        cluster.timeline.after(
          1,
          () => void scenario.recorder.transact(1, names, increment, 8_000),
        );
      };
      await cluster.join(1);
      await cluster.run(cutAtMs);
      await restart(scenario);
      expect(await cluster.pollUntil(() => cluster.isStable, 60_000)).toBe(true);
      expect(new Set(await readAll(scenario, 2)).size, `power fails at ${cutAtMs} ms`).toBe(1);
    }
  });

  test("releases its keys after each of two commits that outlast their timeouts", async () => {
    const scenario = await startSole();
    const { cluster, recorder } = scenario;
    await transact(scenario);
    await cluster.run(300);
    cluster.setSyncDelay(1, 60);
    for (let i = 0; i < 2; i++) {
      const result = await scenario.settle(recorder.transact(1, names, increment, 50));
      expect(result).toMatchObject({ applied: "maybe" });
      await cluster.run(60);
    }
    const startedAt = cluster.timeline.now;
    expect(await readAll(scenario)).toEqual([3, 3, 3]);
    expect(cluster.timeline.now - startedAt).toBeLessThan(300);
  });

  test("is whole in a scan that meets its locks", async () => {
    const scenario = await startSole();
    const enableExecutor = disableExecutor();
    await transact(scenario);
    await scenario.cluster.run(100);
    // The fifth write unlocks the primary.
    atWrite(scenario, 5, () => scenario.cluster.crash(1, 1));
    await transact(scenario);
    await scenario.cluster.run(100);
    enableExecutor();
    await restart(scenario);
    expect(await scan(scenario)).toEqual([2, 2, 2]);
  });
});

describe("a Redis script of 3 keys", () => {
  const keys = names.map(keyNamed);
  const source = 'for _, key in ipairs(KEYS) do redis.call("incr", key) end';
  const commands = [["eval", source, "3", ...keys.map(({ bytes }) => textOf(bytes))]];
  const transactions = [{ commands, revision: undefined }];
  const update = { ...redisUpdateFor("", increment), transactions };
  let nonce = 0;

  function startScript({ cluster }: Scenario): Promise<Result | undefined> {
    const operations = keys.map((key) => ({ key, update: undefined, condition: undefined }));
    const id = { at: Math.floor(cluster.timeline.now), nonce: ++nonce, retried: false };
    const redis = { update, revisions: keys.map(() => undefined) };
    return cluster.request(1, { ...atomicCommand(operations, id, 8_000), redis });
  }

  /** Starts a script that takes `runMs`, and returns once it runs. */
  async function startSlowScript(scenario: Scenario, runMs: number) {
    const { cluster } = scenario;
    await transact(scenario);
    cluster.scriptMs = runMs;
    const running = startScript(scenario);
    await cluster.runUntil(() => cluster.scriptRuns.length > 0);
    cluster.scriptMs = 0;
    return { running };
  }

  test("costs one sync", async () => {
    const scenario = await startSole();
    scenario.cluster.hasSlowScripts = false;
    expect(await countSyncs(20, () => scenario.settle(startScript(scenario)))).toBe(20);
    expect(await readAll(scenario)).toEqual([23, 23, 23]);
  });

  test("takes locks, and applies once, if a join begins while it runs", async () => {
    const scenario = await startSole();
    const { cluster } = scenario;
    const { running } = await startSlowScript(scenario, 1_900);
    const locks = countLocks(scenario);
    await cluster.join(1);
    expect(await scenario.settle(running)).toMatchObject({ kind: "atomic" });
    expect(locks.count).toBeGreaterThan(0);
    expect(await readAll(scenario)).toEqual([2, 2, 2]);
  });

  test("makes a write of the node's own program send a request, but not its read", async () => {
    const scenario = await startSole();
    const { running } = await startSlowScript(scenario, 100);
    expect(executorOf(scenario).update(keys[1]!, addOne)).toBeUndefined();
    expect(textOf(executorOf(scenario).read(keys[1]!)!.value!.value)).toBe("1");
    await scenario.settle(running);
    expect(executorOf(scenario).update(keys[1]!, addOne)).toMatchObject({ count: 3 });
  });

  test("runs again if one of its values expires meanwhile", async () => {
    const scenario = await startSole();
    await scenario.settle(scenario.recorder.send(1, names[0]!, set(10, 1_000)));
    const { running } = await startSlowScript(scenario, 1_500);
    await scenario.cluster.run(1_200);
    expect(executorOf(scenario).read(keys[0]!)).toMatchObject({ value: undefined });
    await scenario.settle(running);
    expect(await readAll(scenario)).toEqual([1, 2, 2]);
  });

  test("is named as the cause by a request that times out behind it", async () => {
    const scenario = await startSole();
    const { running } = await startSlowScript(scenario, 1_500);
    const write = commandFor(scenario.cluster, names[1]!, set(9), 1, 500);
    expect(await scenario.cluster.runRequest(1, write)).toMatchObject({
      reason: "lock-timeout",
      applied: "no",
    });
    expect(await scenario.settle(running)).toMatchObject({ kind: "atomic" });
    expect(await readAll(scenario)).toEqual([2, 2, 2]);
  });
});

test("one saved ballot serves every partition, and each start takes a higher one", async () => {
  const scenario = await startSole({ partitions: 16 });
  const versions: string[] = [];
  const writes = recordWrites();
  for (let start = 0; start < 2; start++) {
    await restart(scenario);
    for (let partition = 0; partition < 16; partition++) {
      scenario.name = scenario.keyIn(partition);
      const { version } = await scenario.call(1, increment);
      if (partition === 15) versions.push(version!);
    }
    expect(writes.filter((one) => one === "ballot")).toHaveLength(start + 1);
  }
  expect(versions[1]! > versions[0]!).toBe(true);
});

test("a leader's versions are above the executor's after a join", async () => {
  const scenario = await startSole();
  const { cluster } = scenario;
  // A restore leaves a ballot far above those that the ring's epoch gives.
  const bytes = promisesAfterRestore(undefined, cluster.ring, Date.UTC(2030, 0));
  cluster.storeOf(1).run({ kind: "save-meta", name: "ballots", bytes }, () => {});
  await cluster.run(100);
  await restart(scenario);
  const first = await scenario.call(1, set(1));
  await cluster.join(1);
  expect(await cluster.pollUntil(() => cluster.isStable, 60_000)).toBe(true);
  scenario.name = "locks/another";
  const later = await scenario.call(1, set(2));
  expect(later.version!.slice(0, 14) > first.version!.slice(0, 14)).toBe(true);
});

describe("a call of the node's own program", () => {
  const key = keyNamed(names[0]!);

  test("builds on the pending writes, and shares their sync", async () => {
    const scenario = await startSole();
    const syncs = await countSyncs(5, async () => {
      const executor = executorOf(scenario);
      const before = Number(textOf(executor.read(key)!.value?.value ?? Buffer.from("0")));
      const updates = [1, 2, 3].map(() => executor.update(key, addOne)!);
      expect(updates).toMatchObject([1, 2, 3].map((added) => ({ count: before + added })));
      const read = executor.read(key)!;
      expect(read.commit).toBe(updates[0]!.commit);
      expect(await ended(scenario, read.commit)).toBeUndefined();
    });
    expect(syncs).toBe(5);
  });

  test("waits for the pending write that has made its condition fail", async () => {
    const scenario = await startSole();
    const executor = executorOf(scenario);
    const { commit } = executor.update(key, setTo("1"))!;
    const refused = executor.update(key, {
      ...setTo("2"),
      condition: { kind: "absent" },
    } as Update);
    expect(refused).toMatchObject({ kind: "refused", failure: { code: "PRECONDITION_FAILED" } });
    expect(refused!.commit).toBe(commit);
  });

  test("never builds on a transaction that a full disk has just rolled back", async () => {
    const scenario = await startSole();
    const { cluster } = scenario;
    await transact(scenario, set(1));
    const executor = executorOf(scenario);
    const operations = names.map((name) => ({
      key: keyNamed(name),
      update: setTo("5"),
      condition: undefined,
    }));
    let later: LocalUpdate | LocalRefusal | undefined;
    const spy = vi.spyOn(WalWriter.prototype, "writeSync").mockImplementationOnce(() => {
      // This microtask precedes those in which the store learns of the failure.
      queueMicrotask(() => {
        later = executor.update(key, { kind: "delete", condition: undefined });
      });
      throw new EngineError("DISK_FULL", "no space", { applied: "no" });
    });
    onTestFinished(() => spy.mockRestore());
    const { commit } = executor.runOperations(operations)!;
    expect(await ended(scenario, commit)).toMatchObject({ code: "DISK_FULL", applied: "no" });
    expect(await ended(scenario, later!.commit)).toMatchObject({
      code: "DISK_FULL",
      applied: "no",
    });
    await cluster.run(100);
    expect(await readAll(scenario)).toEqual([1, 1, 1]);
  });

  test("never shows a write whose sync has failed", async () => {
    const scenario = await startSole();
    await scenario.call(1, set(1));
    const executor = executorOf(scenario);
    const error = new EngineError("LOG_FAILED", "the sync failed", { applied: "maybe" });
    const spy = vi.spyOn(WalWriter.prototype, "sync").mockRejectedValueOnce(error);
    onTestFinished(() => spy.mockRestore());
    const { commit } = executor.update(key, setTo("2"))!;
    const outcomes = new Promise((resolve) =>
      commit!.onEnd((failure) => resolve([failure?.applied, executor.read(key)])),
    );
    expect(await scenario.settle(outcomes)).toEqual(["maybe", undefined]);
  });

  test("keeps the receipt of another process's write, also across a crash", async () => {
    const scenario = await startSole();
    const { cluster } = scenario;
    const writeId = { sender: 7, lane: 0, sequence: 1, timeoutMs: 4_000 };
    const write = { ...commandFor(cluster, names[0]!, increment, 1, 4_000), writeId };
    expect(await cluster.runRequest(1, write)).toMatchObject({ count: 1 });
    const deleted = executorOf(scenario).update(key, { kind: "delete", condition: undefined })!;
    await ended(scenario, deleted.commit);
    await restart(scenario);
    const bucketEpoch = findBucket(cluster.ring, "locks")!.consistency!.createdIn;
    const resolve = {
      ...write,
      writeId: undefined,
      update: { kind: "resolve", id: writeId, bucketEpoch },
    };
    expect(await cluster.runRequest(1, resolve)).toMatchObject({ kind: "stored", count: 1 });
  });

  test("sends a request while another process's modify has reserved the key", async () => {
    const scenario = await startSole();
    const { cluster } = scenario;
    const reservation = { id: 1, durationMs: 500, ageMs: 0 };
    await cluster.runRequest(1, { ...commandFor(cluster, names[0]!, get, 1, 4_000), reservation });
    expect(executorOf(scenario).update(key, addOne)).toBeUndefined();
    const startedAt = cluster.timeline.now;
    expect(await transact(scenario)).toMatchObject({ kind: "atomic" });
    expect(cluster.timeline.now - startedAt).toBeGreaterThan(400);
    await cluster.run(300);
    expect(executorOf(scenario).update(key, addOne)).toMatchObject({ count: 2 });
  });
});
