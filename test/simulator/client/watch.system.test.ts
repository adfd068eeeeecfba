/** Scripted faults that meet a watch at the moment that matters. */
import { describe, expect, test, vi } from "vitest";
import type { Bucket, WatchOptions } from "../../../src/client/api.ts";
import type { NodeId } from "../../../src/model/base/ids.ts";
import { watchesMax } from "../../../src/model/base/watch-poll.ts";
import type { Message } from "../../../src/protocol/messages.ts";
import { longOnly } from "../../support/test-size.ts";
import { nextEvent } from "../../support/watch-events.ts";
import { type BucketScenario, runInBucket } from "./scenario.ts";

/** Starts a watch, appends its events to an array, and waits for `ready`. */
async function follow({ cluster }: BucketScenario, db: Bucket<number>, options: WatchOptions) {
  const watch = db.watch({ ...options, keyEncoding: "utf8" });
  const events: string[] = [];
  const consume = async (): Promise<void> => {
    while (events.at(-1) !== "done") events.push(await nextEvent(watch));
  };
  consume().catch(({ code }) => events.push(code));
  await cluster.pollUntil(() => events.includes("ready"), 20_000);
  return { watch, events };
}

async function restartCleanly({ cluster, network }: BucketScenario, node: NodeId): Promise<void> {
  await network.drain(node);
  await cluster.stop(node);
  await cluster.restart(node);
  await cluster.run(5_000);
}

const isCopy = ({ kind }: Message): boolean => /^(write|hints$|tree-|ballot-requests)/.test(kind);

describe.each(["lww", "consistent"] as const)("in a bucket of kind %s", (kind) => {
  test.each([1, 3])("on %d nodes, a listing reads no deleted or expired key", (nodes) =>
    runInBucket(kind, { nodes }, async (scenario) => {
      const { cluster } = scenario;
      const db = await scenario.via([1]);
      const writes = [
        db.set("k/deleted", 1),
        db.set("k/expired", 1, { ttlMs: 100 }),
        db.set("k/live", 1),
      ];
      await scenario.settle(Promise.all([...writes, db.delete("k/deleted")]));
      await cluster.run(1_000);
      const used = new Set<string>();
      cluster.beforeEffect = (_, effect) => {
        if (effect.kind !== "store") return;
        const { reads, writes, tombstones } = effect.work;
        for (const { key } of reads ?? writes ?? tombstones ?? [])
          used.add(Buffer.from(key.bytes).toString());
      };
      // A sole member's executor reads the store without an effect.
      const { newestRecords } = cluster.hostOf(1)!.incarnation!.store;
      const spies = [vi.spyOn(newestRecords, "pin"), vi.spyOn(newestRecords, "readStored")];
      const { events } = await follow(scenario, db, { prefix: "k/" });
      for (const { mock } of spies)
        for (const [key] of mock.calls) used.add(Buffer.from(key.bytes).toString());
      expect(events).toEqual(["reset", "put k/live 1", "ready"]);
      // A sole member's listing of a consistent bucket has the values, so the live key needs no read either.
      expect([...used]).toEqual(kind === "consistent" && nodes === 1 ? [] : ["k/live"]);
    }),
  );

  test.each([
    { nodes: 1, ahead: [1] },
    { nodes: 3, ahead: [1, 2, 3] },
  ])(
    "a key that only wrong clocks of $nodes nodes showed as expired is delivered after their correction",
    ({ nodes, ahead }) =>
      runInBucket(kind, { nodes }, async (scenario) => {
        const { cluster } = scenario;
        const db = await scenario.via([1]);
        await scenario.settle(db.set("k/1", 1, { ttlMs: 600_000 }));
        for (const node of ahead) cluster.clockOf(node).jump(700_000);
        await cluster.run(1_500);
        const { events } = await follow(scenario, db, { prefix: "k/" });
        expect(events).toEqual(["reset", "ready"]);
        for (const node of ahead) cluster.clockOf(node).jump(-700_000);
        await cluster.pollUntil(() => events.includes("put k/1 1"), 30_000);
        expect(events).toEqual(["reset", "ready", "put k/1 1"]);
      }),
  );

  test("a rolling restart and one crash cause no reset, also for a cursor", () =>
    runInBucket(kind, {}, async (scenario) => {
      const { cluster } = scenario;
      const db = await scenario.via([1, 2, 3]);
      const running = await follow(scenario, db, { prefix: "" });
      const { cursor } = running.watch;
      for (const node of [1, 2, 3]) {
        await scenario.settle(db.set(`k${node}`, node));
        await restartCleanly(scenario, node);
      }
      cluster.crash(2);
      await cluster.restart(2);
      await cluster.run(5_000);
      const puts = ["put k1 1", "put k2 2", "put k3 3"];
      expect(running.events).toEqual(["reset", "ready", ...puts]);
      const resumed = await follow(scenario, await scenario.via([3]), { prefix: "", cursor });
      expect(resumed.events.pop()).toBe("ready");
      expect(resumed.events.sort()).toEqual(puts);
    }));

  test("a second crash causes a reset, which shows what the lost logs had", () =>
    runInBucket(kind, {}, async (scenario) => {
      const { cluster } = scenario;
      const db = await scenario.via([1, 2, 3]);
      const { watch } = await follow(scenario, db, { prefix: "" });
      await watch.return();
      cluster.intercept = (from, to, message) => (from === 3 || to === 3) && isCopy(message);
      await scenario.settle((await scenario.via([1])).set(keyLedBy(scenario, 1), 1));
      for (const node of [1, 2]) {
        cluster.crash(node, 1);
        await cluster.restart(node);
      }
      // Node 3 exchanges no copies, so it must not lead: wait for the others' hold-downs.
      await cluster.run(12_000);
      const { events } = await follow(scenario, db, { prefix: "", cursor: watch.cursor });
      expect(events).toEqual(["reset", `put ${keyLedBy(scenario, 1)} 1`, "ready"]);
    }));

  test.each(["before", "during"])(
    "a watch that starts %s an outage reports a write that follows its last reset",
    (start) =>
      runInBucket(kind, {}, async (scenario) => {
        const { cluster } = scenario;
        const db = await scenario.via([3]);
        const watch = db.watch({ prefix: "", changesOnly: true, keyEncoding: "utf8" });
        const next = () => scenario.settle(nextEvent(watch));
        if (start === "before") expect([await next(), await next()]).toEqual(["reset", "ready"]);
        for (const node of [1, 2]) cluster.crash(node);
        if (start === "during") expect(await next()).toBe("reset");
        expect(await next()).toBe("stale");
        await cluster.restart(1);
        expect(await next()).toBe("reset");
        const key = keyLedBy(scenario, 3);
        await scenario.settle(db.set(key, 1));
        await cluster.run(3_000);
        await scenario.settle(db.set("last", 1));
        expect([await next(), await next()]).toEqual(["ready", `put ${key} 1`]);
      }),
  );

  test.each([
    ["a prefix", { prefix: "" }],
    ...longOnly(["named keys", { keys: ["early", "late", "kept"] }]),
  ])("a resumed watch of %s reports expiry, also after a rolling restart", (_, selection) =>
    runInBucket(kind, {}, async (scenario) => {
      const { cluster } = scenario;
      const db = await scenario.via([1, 2, 3]);
      // Tombstone GC would also report the keys.
      cluster.intercept = (_from, _to, message) => message.kind.startsWith("tree-");
      const lateAt = cluster.timeline.now + 40_000;
      for (const [key, ttlMs] of Object.entries({ early: 2_000, late: 40_000, kept: 90_000 }))
        await scenario.settle(db.set(key, 1, { ttlMs }));
      await cluster.run(500);
      const { watch } = await follow(scenario, db, selection);
      await watch.return();
      await cluster.run(3_000);
      const { events } = await follow(scenario, db, { ...selection, cursor: watch.cursor });
      await cluster.run(1_000);
      expect(events.splice(0).sort()).toEqual(["delete early", "ready"]);
      for (const node of [1, 2, 3]) await restartCleanly(scenario, node);
      await cluster.run(lateAt + 2_000 - cluster.timeline.now);
      expect(events).toEqual(["delete late"]);
    }),
  );

  test("a second resume reports the expiry of a key that was written after the first", () =>
    runInBucket(kind, {}, async (scenario) => {
      const db = await scenario.via([1]);
      const resume = async ({ watch }: Awaited<ReturnType<typeof follow>>) => {
        await scenario.cluster.run(500);
        await watch.return();
        return follow(scenario, db, { prefix: "", cursor: watch.cursor });
      };
      const first = await resume(await follow(scenario, db, { prefix: "" }));
      await scenario.cluster.run(500);
      await scenario.settle(db.set("k", 1, { ttlMs: 1_000 }));
      const { events } = await resume(first);
      await scenario.cluster.run(2_500);
      expect(events).toEqual(["ready", "delete k"]);
    }));

  test.each(["freeze", ...longOnly("crash")] as const)(
    "a %s of a majority gives stale, and then ready",
    (fault) =>
      runInBucket(kind, {}, async (scenario) => {
        const { cluster } = scenario;
        const { events } = await follow(scenario, await scenario.via([3]), { key: "k" });
        for (const node of [1, 2]) cluster[fault](node);
        await cluster.run(15_000);
        expect(events).toEqual(["reset", "delete k", "ready", "stale"]);
        for (const node of [1, 2])
          await (fault === "crash" ? cluster.restart(node) : cluster.thaw(node));
        await cluster.run(10_000);
        expect(events.slice(4)).toEqual(
          fault === "crash" ? ["reset", "delete k", "ready"] : ["ready"],
        );
      }),
  );
});

function keyLedBy(scenario: BucketScenario, node: NodeId): string {
  return Array.from({ length: 50 }, (_, i) => `k${i}`).find(
    (key) => scenario.ownersOf(key)[0] === node,
  )!;
}

test("a resumed watch resets if one source has crashed and another stays down", () =>
  runInBucket("lww", {}, async (scenario) => {
    const { cluster } = scenario;
    const db = await scenario.via([3]);
    const { watch } = await follow(scenario, db, { prefix: "" });
    await watch.return();
    cluster.intercept = (from, to, message) => (from === 3 || to === 3) && isCopy(message);
    await scenario.settle((await scenario.via([1])).put("k", 1));
    cluster.crash(1, 1);
    await cluster.restart(1);
    await cluster.run(3_000);
    cluster.crash(2);
    const { events } = await follow(scenario, db, { prefix: "", cursor: watch.cursor });
    expect(events).toEqual(["reset", "put k 1", "ready"]);
  }));

test("a watch has no cursor while it waits for its first positions", () =>
  runInBucket("lww", {}, async (scenario) => {
    const watch = (await scenario.via([1])).watch({ prefix: "" });
    scenario.cluster.freeze(2);
    const first = watch.next();
    await scenario.cluster.run(300);
    expect(watch.cursor).toBeUndefined();
    expect((await scenario.settle(first)).value).toEqual({ type: "reset" });
  }));

test("an isolated watcher gets stale", () =>
  runInBucket("lww", {}, async (scenario) => {
    const db = await scenario.via([1]);
    const { events } = await follow(scenario, db, { prefix: "" });
    // Only requests are held. After this write, no poll is due to reply and so prolong a connection.
    await scenario.settle(db.put("k", 1));
    await scenario.cluster.run(1_000);
    for (const node of [1, 2, 3]) scenario.network.holdRequests(node, 20_000);
    await scenario.cluster.run(15_000);
    expect(events).toEqual(["reset", "ready", "put k 1", "stale"]);
    await scenario.cluster.run(25_000);
    expect(events.slice(4)).toEqual(["ready"]);
  }));

test.each([1, 2, 3])("a write that only node %d has is listed or reported", (owner) =>
  runInBucket("lww", {}, async (scenario) => {
    const { cluster } = scenario;
    const db = await scenario.via([(owner % 3) + 1]);
    const { events } = await follow(scenario, db, { key: "k" });
    cluster.intercept = (_from, _to, message) => isCopy(message);
    await scenario.settle((await scenario.via([owner])).put("k", 1, { w: 1 }));
    await cluster.run(1_000);
    expect(events.slice(3)).toEqual(["put k 1"]);
  }),
);

test("a listing asks a majority although the bucket reads from one owner", () =>
  runInBucket("lww", { r: 1 }, async (scenario) => {
    const { cluster } = scenario;
    cluster.intercept = (from, to, message) => (from === 3 || to === 3) && isCopy(message);
    await scenario.settle((await scenario.via([1])).put("k", 1));
    const { events } = await follow(scenario, await scenario.via([3]), { prefix: "" });
    expect(events).toEqual(["reset", "put k 1", "ready"]);
  }));

test("a write that precedes a delayed first poll is listed", () =>
  runInBucket("lww", {}, async (scenario) => {
    const { cluster } = scenario;
    const [db, writer] = [await scenario.via([3]), await scenario.via([1])];
    const polls: (() => void)[] = [];
    cluster.intercept = (_from, to, message, send) =>
      message.kind === "forward" ? polls.push(send) > 0 : to === 3 && isCopy(message);
    const following = follow(scenario, db, { prefix: "" });
    cluster.timeline.after(100, () => writer.put("k", 1));
    cluster.timeline.after(300, () => {
      cluster.intercept = (_from, to, message) => to === 3 && isCopy(message);
      for (const send of polls) send();
    });
    expect((await following).events).toEqual(["reset", "put k 1", "ready"]);
  }));

test("a write that reaches its owners as a hint is reported", () =>
  runInBucket("lww", { nodes: 3, n: 1, r: 1, w: 1 }, async (scenario) => {
    const { cluster } = scenario;
    const db = await scenario.via([2]);
    const key = keyLedBy(scenario, 1);
    const { events } = await follow(scenario, db, { key, changesOnly: true });
    await scenario.network.drain(1);
    await cluster.stop(1);
    await cluster.run(2_000);
    await scenario.settle(db.put(key, 1));
    await cluster.restart(1);
    await cluster.run(15_000);
    expect(events.filter((event) => /^(put|reset)/.test(event))).toEqual(["reset", `put ${key} 1`]);
  }));

test("a write is reported if it arrives during the listing, or during the key's read", () =>
  runInBucket("lww", {}, async (scenario) => {
    const { cluster } = scenario;
    const [db, writer] = [await scenario.via([1]), await scenario.via([2])];
    await scenario.settle(writer.put("a", 1, { w: 3 }));
    const held: (() => void)[] = [];
    let heldKind = "range-reply";
    cluster.intercept = (_from, to, { kind }, send) =>
      to === 1 && kind === heldKind && held.push(send) > 0;
    const watch = db.watch({ prefix: "", keyEncoding: "utf8" });
    const events: string[] = [];
    void (async () => {
      while (!events.includes("put a 2")) events.push(await nextEvent(watch));
    })().catch(() => {});
    await cluster.run(100);
    await scenario.settle(writer.put("b", 1, { w: 3 }));
    await cluster.run(100);
    heldKind = "read-reply";
    for (const send of held.splice(0)) send();
    await cluster.run(100);
    await scenario.settle(writer.put("a", 2, { w: 3 }));
    await cluster.run(100);
    heldKind = "";
    for (const send of held.splice(0)) send();
    await cluster.run(1_000);
    expect(events).toEqual(expect.arrayContaining(["put b 1", "put a 2"]));
  }));

test("an owner that gained a partition after the listing is not its source", () =>
  runInBucket("lww", { nodes: 2, n: 1, r: 1, w: 1 }, async (scenario) => {
    const { cluster } = scenario;
    const db = await scenario.via([1]);
    const { watch } = await follow(scenario, db, { prefix: "" });
    await watch.return();
    const key = keyLedBy(scenario, 2);
    await scenario.settle(db.put(key, 1));
    await cluster.admin(1, "leave", { node: 2 });
    await cluster.pollUntil(() => cluster.isStable, 60_000);
    const { events } = await follow(scenario, db, { prefix: "", cursor: watch.cursor });
    expect(events).toEqual(["reset", `put ${key} 1`, "ready"]);
  }));

test("a cursor from after a copy of the data directory is a gap for that copy", () =>
  runInBucket("lww", { nodes: 1, n: 1, r: 1, w: 1 }, async (scenario) => {
    const { cluster, network } = scenario;
    const db = await scenario.via([1]);
    const { watch } = await follow(scenario, db, { prefix: "" });
    await network.drain(1);
    await cluster.stop(1);
    const copy = cluster.imageOf(1);
    await cluster.restart(1);
    await cluster.run(3_000);
    await scenario.settle(db.put("lost", 1));
    await cluster.run(10_000);
    await watch.return();
    cluster.crash(1);
    cluster.restore(1, copy);
    await cluster.restart(1);
    await cluster.run(3_000);
    for (const key of ["a", "b"]) await scenario.settle(db.put(key, 1));
    const { events } = await follow(scenario, db, { prefix: "", cursor: watch.cursor });
    expect(events).toEqual(["reset", "put a 1", "put b 1", "ready"]);
  }));

test("a cursor continues in another data centre", () =>
  runInBucket("lww", { nodes: 2, n: 1, r: 1, w: 1, dcOf: (id) => `dc${id}` }, async (scenario) => {
    const db = await scenario.via([1], { dc: "dc1" });
    const { watch } = await follow(scenario, db, { prefix: "" });
    await watch.return();
    scenario.cluster.intercept = (_from, _to, message) => isCopy(message);
    await scenario.settle(db.put("k", 1));
    const remote = await scenario.via([2], { dc: "dc2" });
    const { events } = await follow(scenario, remote, { prefix: "", cursor: watch.cursor });
    expect(events).toEqual(["put k 1", "ready"]);
  }));

test("a node refuses a watch above its limit, and admits one after another has ended", () =>
  runInBucket("lww", { nodes: 1, n: 1, r: 1, w: 1 }, async (scenario) => {
    const db = await scenario.via([1]);
    let count = 0;
    const start = () => db.watch({ key: `k${count++}`, changesOnly: true });
    const watches = Array.from({ length: watchesMax }, start);
    await scenario.settle(Promise.all(watches.map((watch) => watch.next())));
    await expect(scenario.settle(start().next())).rejects.toMatchObject({ code: "OVERLOADED" });
    await watches[0]!.return();
    expect(await scenario.settle(nextEvent(start()))).toBe("reset");
  }));

test("a watch reports the expiry of a key whose bucket was once consistent", () =>
  runInBucket("consistent", {}, async (scenario) => {
    const client = await scenario.network.connect();
    const db = client.bucket<number>("consistent", { valueEncoding: "json" });
    await scenario.settle(db.set("k", 1));
    await scenario.settle(client.dropBucket("consistent"));
    await scenario.settle(db.set("k", 2));
    const { events } = await follow(scenario, db, { key: "k" });
    await scenario.settle(db.expire("k", 1_000));
    await scenario.cluster.run(3_000);
    expect(events.at(-1)).toBe("delete k");
  }));

test("a watch starts after every node has lost the client's ring", () =>
  runInBucket("lww", { nodes: 1, n: 1, r: 1, w: 1 }, async (scenario) => {
    const { cluster } = scenario;
    const db = await scenario.via([1]);
    const image = cluster.imageOf(1);
    await cluster.admin(1, "bucket-create", { name: "lost" });
    await cluster.run(1_000);
    cluster.crash(1);
    cluster.restore(1, image);
    await cluster.restart(1);
    await cluster.run(3_000);
    expect((await follow(scenario, db, { key: "k" })).events).toContain("ready");
  }));

test('a watch with as: "number" has the counts of both sides after a partition', () =>
  runInBucket("siblings", { nodes: 6, dcOf: (id) => (id <= 3 ? "east" : "west") }, async (s) => {
    const [east, west] = [await s.via([1]), await s.via([4])];
    await s.settle(east.set("k", 100));
    const selection = { key: "k", as: "number" };
    const { events } = await follow(s, east, selection);
    s.cluster.network.partition([1, 2, 3], [4, 5, 6]);
    await s.cluster.run(10_000);
    await s.settle(Promise.all([east.increment("k", 5), west.increment("k", 1)]));
    await s.cluster.run(1_000);
    expect(events.at(-1)).toBe("put k 105");
    s.cluster.network.heal();
    await s.cluster.run(20_000);
    expect(events.at(-1)).toBe("put k 106");
  }));
