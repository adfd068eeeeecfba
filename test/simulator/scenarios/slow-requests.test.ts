/** The log of slow requests names the cause that each scenario has planted. */
import { describe, expect, test } from "vitest";
import type { NodeId } from "../../../src/model/base/ids.ts";
import { keyRangeOf } from "../../../src/model/base/key-range.ts";
import type { Command, ResultOf } from "../../../src/protocol/commands.ts";
import { commandFor } from "../consistent/recorder.ts";
import { get, increment, Scenario, set } from "../consistent/scenario.ts";
import { steps, TransactionScenario } from "../consistent/transaction-scenario.ts";
import type { SimCluster } from "../harness/cluster.ts";
import { ownersOf, put, putCommand, get as readKey } from "./steps.ts";

function eventsOf(cluster: SimCluster, at: NodeId) {
  return cluster.notices.flatMap(({ node, notice }) =>
    node === at && notice.kind === "slow-request" ? [notice] : [],
  );
}

/** Delays the node's messages of these kinds. Its pings stay fast, so its peers keep using it. */
function delay(cluster: SimCluster, nodes: NodeId[], kinds: string[], ms: number): void {
  cluster.intercept = (from, _to, { kind }, send) => {
    if (!nodes.includes(from) || !kinds.includes(kind)) return false;
    cluster.timeline.after(ms, send);
    return true;
  };
}

/** Delays the outcomes of one kind of store operation. */
function delayStore(cluster: SimCluster, node: NodeId, kind: string, ms: number): void {
  const store = cluster.storeOf(node);
  const run = store.run.bind(store);
  store.run = (work, done) =>
    run(work, (outcome) =>
      work.kind === kind ? cluster.timeline.after(ms, () => done(outcome)) : done(outcome),
    );
}

const range = { range: keyRangeOf({}), reverse: false, keysOnly: false, limit: 1_000 };
const listing: Command = { kind: "range", bucket: "", ...range, r: 3, deadlineMs: 4_000 };

describe("replica", () => {
  test("a put, a get, an update and a listing name the replica that they waited for", async () => {
    const { cluster } = await Scenario.start();
    const [first, , slow] = ownersOf(cluster, "k") as NodeId[];
    await put(cluster, first, "k", "1", { w: 3 });
    delay(cluster, [slow], ["write-reply", "read-reply", "range-reply"], 400);
    const update = { ...commandFor(cluster, "/k", increment, 1, 4_000), r: 2, w: 3 } as Command;
    for (const call of [
      () => put(cluster, first, "other", "secret", { w: 3 }),
      () => readKey(cluster, first, "k", 3),
      () => cluster.runRequest(first, update),
      () => cluster.runRequest(first, listing),
    ]) {
      await call();
      await cluster.run(1_000);
    }
    const events = eventsOf(cluster, first);
    const expected = { bucket: "", key: undefined, code: "OK", cause: "replica", nodes: [slow] };
    expect(events).toMatchObject(
      ["put", "get", "increment", "scan"].map((op) => ({ op, ...expected, suppressed: 0 })),
    );
    for (const { ms, causeMs } of events) {
      expect(ms).toBeGreaterThanOrEqual(400);
      expect(causeMs).toBeGreaterThan(300);
    }
  });

  test("a node adopts the cause from the leader to which it forwarded a consistent write", async () => {
    const scenario = await Scenario.start({ nodes: 4, slowRequests: { slowRequestKeys: true } });
    const { cluster, owners } = scenario;
    const [leader, ...followers] = owners;
    const outsider = cluster.ids.find((id) => !owners.includes(id))!;
    await scenario.call(outsider, set(1));
    delay(cluster, followers, ["ballot-replies"], 400);
    await scenario.call(outsider, set(2));
    const nodes = followers.toSorted();
    const expected = { op: "put", bucket: "locks", key: "key", cause: "replica", nodes };
    expect(eventsOf(cluster, outsider)).toMatchObject([{ ...expected, from: undefined }]);
    expect(eventsOf(cluster, leader)).toMatchObject([{ ...expected, from: outsider }]);
  });

  test("a sole member names itself for a slow sync, also in a transaction", async () => {
    const scenario = await Scenario.start({ nodes: 1, n: 1, r: 1, w: 1 });
    const { cluster, recorder, name } = scenario;
    await scenario.call(1, set(1));
    cluster.setSyncDelay(1, 1_100);
    await scenario.call(1, set(2));
    await scenario.settle(recorder.transact(1, [name], increment, 4_000));
    expect(eventsOf(cluster, 1)).toMatchObject(
      ["put", "atomic"].map((op) => ({ op, cause: "replica", nodes: [1] })),
    );
  });

  test("a request that times out has its code and its cause", async () => {
    const { cluster } = await Scenario.start();
    cluster.intercept = (from, _to, { kind }) => from !== 1 && kind === "write-reply";
    await cluster.runRequest(1, putCommand(cluster, "k", "v"));
    expect(eventsOf(cluster, 1)).toMatchObject([
      { code: "WRITE_TIMEOUT", cause: "replica", nodes: [2, 3] },
    ]);
  });
});

describe("queue", () => {
  test("the last puts of a burst wait for admission, and every slow one is counted", async () => {
    const { cluster } = await Scenario.start();
    delay(cluster, [2, 3], ["write-reply", "write-batch-reply"], 80);
    const startedAt = cluster.timeline.now;
    const durations = Array.from({ length: 1_200 }, async (_, i) => {
      await cluster.request(1, { ...putCommand(cluster, `k${i}`, "v"), deadlineMs: 10_000 });
      return cluster.timeline.now - startedAt;
    });
    const all = await cluster.settle(Promise.all(durations));
    await cluster.run(1_500);
    const events = eventsOf(cluster, 1);
    expect(events.at(-1)).toMatchObject({ cause: "queue", nodes: [1] });
    expect(events.at(-1)!.ms).toBeCloseTo(Math.max(...all), -1);
    expect(events.length).toBeLessThanOrEqual(2 + Math.max(...all) / 1_000);
    const counted = events.reduce((sum, { suppressed }) => sum + 1 + suppressed, 0);
    expect(counted).toBe(all.filter((ms) => ms >= 250).length);
  });
});

describe("lock", () => {
  test("a get and a transaction wait for another transaction's lock", async () => {
    const scenario = new TransactionScenario(await Scenario.start({ nodes: 4 }));
    const { cluster, recorder, names } = scenario;
    await cluster.settle(scenario.incrementAll());
    const release = scenario.hold(steps("commit"));
    const holder = scenario.incrementAll();
    await cluster.run(50);
    const waiters = [recorder.send(2, names[1], get), scenario.incrementAll(3)];
    await cluster.run(500);
    release();
    await cluster.settle(Promise.all([holder, ...waiters]));
    expect(eventsOf(cluster, 2)).toMatchObject([{ op: "get", cause: "lock", nodes: [2] }]);
    expect(eventsOf(cluster, 3)).toMatchObject([{ op: "atomic", cause: "lock", nodes: [1] }]);
    // The holder's commit was slow on its way to the leader, which therefore knows no cause.
    expect(eventsOf(cluster, 4)).toMatchObject([{ op: "atomic", cause: "forward", nodes: [1] }]);
  });

  test("a write waits for the reservation of a modify", async () => {
    const scenario = await Scenario.start();
    const { cluster, owners, name } = scenario;
    const reservation = { id: 1, durationMs: 400, ageMs: 0 };
    const read = { ...commandFor(cluster, name, get, 1, 4_000), reservation };
    await cluster.runRequest(owners[0], read);
    await scenario.call(owners[0], set(1));
    expect(eventsOf(cluster, owners[0])).toMatchObject([{ op: "put", cause: "lock" }]);
  });
});

describe("tombstones", () => {
  async function startWithDeletes(deletedCount: number, options = {}): Promise<SimCluster> {
    const { cluster } = await Scenario.start(options);
    const { w } = cluster;
    const writes = Array.from({ length: 130 }, (_, i) =>
      cluster.request(1, putCommand(cluster, `k${i}`, i < deletedCount ? undefined : "v", { w })),
    );
    await cluster.settle(Promise.all(writes));
    return cluster;
  }

  test.each([
    [120, "tombstones"],
    [20, "replica"],
  ])("a slow read of 130 keys, %i of them deleted, has the cause %s", async (count, cause) => {
    const cluster = await startWithDeletes(count);
    delayStore(cluster, 3, "range", 400);
    await cluster.runRequest(1, listing);
    expect(eventsOf(cluster, 1)).toMatchObject([{ op: "scan", cause, nodes: [3] }]);
  });

  test("tombstones are not blamed for a slow link", async () => {
    const cluster = await startWithDeletes(120);
    delay(cluster, [3], ["range-reply"], 400);
    await cluster.runRequest(1, listing);
    expect(eventsOf(cluster, 1)).toMatchObject([{ cause: "replica", nodes: [3] }]);
  });

  test("a sole member reports its own tombstones", async () => {
    const cluster = await startWithDeletes(120, { nodes: 1, n: 1, r: 1, w: 1 });
    delayStore(cluster, 1, "range", 400);
    await cluster.runRequest(1, { ...listing, r: undefined });
    expect(eventsOf(cluster, 1)).toMatchObject([{ cause: "tombstones", nodes: [1] }]);
  });
});

test("the first request of a partition waits for an election", async () => {
  const scenario = await Scenario.start();
  const { cluster, owners } = scenario;
  for (const node of owners) delayStore(cluster, node, "save-meta", 400);
  await scenario.call(owners[0], get);
  expect(eventsOf(cluster, owners[0])).toMatchObject([{ op: "get", cause: "election" }]);
});

test("a pause of the coordinator is not blamed on the replicas", async () => {
  const { cluster } = await Scenario.start();
  delay(cluster, [2, 3], ["write-reply"], 100);
  const reply = cluster.request(1, putCommand(cluster, "k", "v"));
  await cluster.run(80);
  cluster.freeze(1);
  await cluster.run(500);
  cluster.thaw(1);
  await cluster.settle(reply);
  expect(eventsOf(cluster, 1)).toMatchObject([{ cause: "event-loop", nodes: [1] }]);
});

test("the cause is unknown if no sample has explained the time", async () => {
  const { cluster } = await Scenario.start({ slowRequests: { slowRequestMs: 1 } });
  delay(cluster, [2, 3], ["write-reply"], 2);
  await put(cluster, 1, "k", "v");
  expect(eventsOf(cluster, 1)).toMatchObject([{ cause: "unknown", nodes: undefined }]);
});

test.each([
  ["a request under the threshold", 200, {}],
  ["any request with a threshold of 0", 400, { slowRequestMs: 0 }],
])("%s is not logged", async (_, ms, slowRequests) => {
  const { cluster } = await Scenario.start({ slowRequests });
  delay(cluster, [2, 3], ["write-reply"], ms);
  await put(cluster, 1, "k", "v");
  expect(eventsOf(cluster, 1)).toEqual([]);
});

test("the long poll of a watch is not logged", async () => {
  const { cluster } = await Scenario.start();
  const watch = { node: 1, watch: "0".repeat(16), bucket: "", prefix: new Uint8Array(), keys: [] };
  const poll = { kind: "changes", ...watch, epoch: cluster.ring.epoch, deadlineMs: 4_000 } as const;
  const first = await cluster.runRequest(1, { ...poll, mode: "now", position: undefined });
  const { position } = first as ResultOf<"changes">;
  const reply = cluster.request(1, { ...poll, mode: "wait", position });
  await cluster.run(500);
  await put(cluster, 1, "k", "v");
  expect(await cluster.settle(reply)).toMatchObject({ kind: "changes", keys: { length: 1 } });
  expect(eventsOf(cluster, 1)).toEqual([]);
});
