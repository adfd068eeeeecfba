/** Transactions beyond capacity: the excess fails early, and the rest commits. */
import { expect, test } from "vitest";
import { randomFrom } from "../../support/random.ts";
import { isLongRun, longOnly, sized } from "../../support/test-size.ts";
import { ClientNetwork } from "../client/client-network.ts";
import type { SimCluster } from "../harness/cluster.ts";
import { Scenario } from "./scenario.ts";
import {
  atomic,
  distinctOutcomes,
  increments,
  multi,
  offer,
  operation,
  runCallers,
  script,
  send,
} from "./transaction-load.ts";
import { stepNameOf } from "./transaction-scenario.ts";
import { disableExecutor } from "./without-executor.ts";

const eightKeys = [..."abcdefgh"];
const random = randomFrom(1);

async function start(syncMs: number, options = {}): Promise<SimCluster> {
  const { cluster } = await Scenario.start({ diskMsMax: 0.1, ...options });
  await cluster.admin(1, "bucket-create", { name: "other", consistent: true });
  await cluster.pollUntil(() => cluster.isStable, 10_000);
  for (const node of cluster.ids) cluster.setSyncDelay(node, syncMs);
  cluster.hasSlowScripts = false;
  return cluster;
}

function newKeys(index: number, count: number): string[] {
  return Array.from({ length: count }, (_, i) => `new-${index}-${i}`);
}

const workloads = {
  "scripts on two keys": () => script(["a", "b"]),
  "scripts on eight keys": () => script(eightKeys),
  "scripts on a new key and a hot one": (i: number) => script([`${i}`, "hot"]),
  "scripts on two of eight keys": () =>
    script([0, 4].map((i) => eightKeys[i + Math.floor(random() * 4)]!)),
  "a hot key and nine new ones": (i: number) => increments(["hot", ...newKeys(i, 9)]),
};

test.each([
  ["scripts on two of eight keys", 40, 8],
  ...longOnly(
    ["a hot key and nine new ones", 40, 48],
    ["scripts on two keys", 40, 4],
    ["scripts on two keys", 8, 4],
    ["scripts on eight keys", 8, 4],
    ["scripts on eight keys", 40, 4],
    ["scripts on a new key and a hot one", 40, 4],
  ),
] as const)(
  "at ten times capacity, 0.7 of capacity commits: %s, %i ms syncs",
  async (name, syncMs, callers) => {
    const cluster = await start(syncMs);
    const closed = await runCallers(cluster, { callers, count: 40 + 4 * callers }, workloads[name]);
    expect(distinctOutcomes(closed)).toEqual(["ok"]);
    const steady = closed.slice(callers);
    const capacity = (1_000 * steady.length) / (steady.at(-1)!.end - closed[callers - 1]!.end);
    const from = cluster.timeline.now + 8_000;
    const load = offer(cluster, { perSecond: 10 * capacity, seconds: 14 }, workloads[name]);
    await cluster.run(8_000);
    for (const keys of [
      ["x", "y"],
      ["other/a", "other/hot"],
    ]) {
      const { outcome, start, end } = await cluster.settle(send(cluster, 1, increments(keys)));
      expect(outcome).toBe("ok");
      expect(end - start).toBeLessThan(50 + 8 * syncMs);
    }
    const all = await cluster.settle(load);
    const measured = all.filter(({ end }) => end >= from && end < from + 6_000);
    const failed = measured.filter(({ outcome }) => outcome !== "ok");
    const early = failed.filter(({ start, end }) => end - start < 500);
    expect((measured.length - failed.length) / 6).toBeGreaterThan(0.7 * capacity);
    expect(early.length / failed.length).toBeGreaterThan(0.8);
    expect(distinctOutcomes(all)).toEqual(["CONFLICT applied=no", "ok"]);
    expect(
      distinctOutcomes(await runCallers(cluster, { callers, count: 8 }, workloads[name])),
    ).toEqual(["ok"]);
  },
);

test.runIf(isLongRun)(
  "315 MULTIs a second on the same eight keys all commit with 40 ms syncs",
  async () => {
    const cluster = await start(40);
    const commands = eightKeys.map((key) => ["incr", key]);
    const load = offer(cluster, { perSecond: 315, seconds: 6 }, () => multi(eightKeys, commands));
    expect(distinctOutcomes(await cluster.settle(load))).toEqual(["ok"]);
  },
);

test.each([...longOnly([8, 1.1]), [40, 1.2]])(
  "a burst of scripts that needs most of its timeout commits with %i ms syncs",
  async (syncMs, margin) => {
    const cluster = await start(syncMs, { seed: 1 });
    const load = { perSecond: 800 / syncMs, seconds: 1.5 };
    const burst = (deadlineMs: number) =>
      cluster.settle(offer(cluster, load, () => ({ ...script(["a", "b"]), deadlineMs })));
    const longestMs = Math.max(...(await burst(60_000)).map(({ start, end }) => end - start));
    expect(longestMs).toBeGreaterThan(3_000);
    expect(distinctOutcomes(await burst(Math.ceil(margin * longestMs)))).toEqual(["ok"]);
  },
);

test("under overload, a slow script is answered by its timeout", async () => {
  const cluster = await start(8);
  cluster.hasSlowScripts = true;
  const load = offer(cluster, { perSecond: 100, seconds: 10 }, () => ({
    ...script(["a", "b"]),
    deadlineMs: 1_500,
  }));
  for (const { start, end } of await cluster.settle(load)) expect(end - start).toBeLessThan(1_600);
});

test.runIf(isLongRun)(
  "at ten times the node's capacity for disjoint keys, 0.7 of capacity commits",
  async () => {
    const { cluster } = await Scenario.start({ nodes: 1, n: 1, r: 1, w: 1 });
    cluster.setSyncDelay(1, sized({ short: 300, long: 100 }));
    const workload = (i: number) => increments(newKeys(i, 50));
    const closed = await runCallers(cluster, { callers: 40, count: 100 }, workload);
    const capacity = (1_000 * 80) / (closed[99]!.end - closed[19]!.end);
    const from = cluster.timeline.now + 9_000;
    const all = await cluster.settle(
      offer(cluster, { perSecond: 10 * capacity, seconds: 12 }, workload),
    );
    const committed = all.filter(
      ({ outcome, end }) => outcome === "ok" && end >= from && end < from + 3_000,
    );
    expect(committed.length / 3).toBeGreaterThan(0.7 * capacity);
    for (const outcome of distinctOutcomes(all))
      expect(outcome).toMatch(/^ok|(OVERLOADED|CONFLICT) applied=no/);
  },
);

test.runIf(isLongRun).each([20, ...longOnly(100)])(
  "five nodes with 40 ms syncs sustain 250 transfers a second among %i accounts",
  async (accounts) => {
    const cluster = await start(40, { nodes: 5, partitions: 16 });
    const pick = randomFrom(1);
    const transfer = () => increments([0, 1].map(() => `${Math.floor(pick() * accounts)}`));
    const all = await cluster.settle(offer(cluster, { perSecond: 250, seconds: 16 }, transfer));
    expect(distinctOutcomes(all.slice(2_500))).toEqual(["ok"]);
  },
);

test("a full queue of one key delays no transaction on other keys", async () => {
  const cluster = await start(8);
  for (let i = 0; i < 5_000; i++) void send(cluster, 1, script(["hot", ...newKeys(i, 1)]));
  const all = await runCallers(cluster, { callers: 3, count: 3, nodes: [1] }, () =>
    increments(["other/a", "other/b"], 500),
  );
  expect(distinctOutcomes(all)).toEqual(["ok"]);
});

const oneNode = { nodes: 1, n: 1, r: 1, w: 1 };

const paths = ["the executor", "leaders"];

test.each(paths)(
  "with %s, a client's transactions on a hot key do not delay its other keys",
  async (path) => {
    if (path === "leaders") disableExecutor();
    const cluster = await start(40, oneNode);
    const network = new ClientNetwork(cluster, 1);
    await network.run(async () => {
      const bucket = (await network.connect({}, [1])).bucket("locks");
      const increment = (keys: string[]) =>
        bucket.atomic(keys.map((key) => ({ type: "increment", key })));
      const burst = (count: number) =>
        Promise.allSettled(Array.from({ length: count }, (_, i) => increment(["hot", `new-${i}`])));
      const overload = burst(3_000);
      for (let round = 0; round < 4; round++) {
        const start = cluster.timeline.now;
        await cluster.settle(increment(["x", "y"]));
        expect(cluster.timeline.now - start).toBeLessThan(400);
        await cluster.run(1_000);
      }
      for (const one of await cluster.settle(overload))
        if (one.status === "rejected") expect(one.reason.applied).toBe("no");
      for (const { status } of await cluster.settle(burst(500))) expect(status).toBe("fulfilled");
    });
  },
);

test.each(paths)(
  "with %s, waiting transactions hold at most 128 MiB of large values",
  async (path) => {
    if (path === "leaders") disableExecutor();
    const cluster = await start(8, oneNode);
    const set = operation("hot", { type: "set", value: Buffer.alloc(1 << 20) });
    const large = Array.from({ length: 140 }, () => send(cluster, 1, atomic([set])));
    const small = send(cluster, 1, atomic([operation("hot", { type: "delete" })]));
    const all = await cluster.settle(Promise.all([...large, small]));
    const refused = all.filter(({ outcome }) => outcome !== "ok");
    // With leaders, the running transaction does not count as waiting.
    expect(refused.map(({ outcome }) => outcome)).toEqual(
      Array(path === "leaders" ? 11 : 12).fill("OVERLOADED applied=no"),
    );
    expect(
      distinctOutcomes(await runCallers(cluster, { callers: 3, count: 3 }, () => atomic([set]))),
    ).toEqual(["ok"]);
  },
);

test("a node runs 4 MiB of large values at a time, and small transactions pass them", async () => {
  const cluster = await start(0, { groupsFirstOwners: true });
  const value = Buffer.alloc(1 << 20);
  const lockedKeys = new Set<string>();
  cluster.intercept = (_from, _to, message) => {
    if (stepNameOf(message) === "lock")
      lockedKeys.add(Buffer.from(message.command.key.bytes).toString());
    return message.kind === "forward";
  };
  const follower = cluster.ring.owners[0][1];
  for (const key of eightKeys)
    void send(cluster, follower, atomic([operation(key, { type: "set", value })]));
  void send(cluster, follower, increments(["x"]));
  await cluster.run(200);
  expect([...lockedKeys].sort()).toEqual([..."abcdx"]);
});

/** Gives the first `count` of 99 keys a value that is too large to be locked with the others. */
async function startWithLargeValues(count: number) {
  const [cluster, keys] = [await start(0, { ...oneNode, nodes: 2 }), newKeys(0, 99)];
  const value = Buffer.alloc(90_000);
  await runCallers(cluster, { callers: count, count }, (i) =>
    atomic([operation(keys[i]!, { type: "set", value })]),
  );
  await cluster.run(1_000);
  cluster.intercept = (_from, _to, { kind }, deliver) => {
    if (kind === "forward") cluster.timeline.after(80, deliver);
    return kind === "forward";
  };
  return { cluster, keys };
}

const deletes = (keys: string[]) => atomic(keys.map((key) => operation(key, { type: "delete" })));

test.runIf(isLongRun)("transactions on a hot key and large values commit in groups", async () => {
  const { cluster, keys } = await startWithLargeValues(99);
  const all = await runCallers(cluster, { callers: 99, count: 99, nodes: [2] }, (i) =>
    deletes(["hot", keys[i]!]),
  );
  expect(distinctOutcomes(all)).toEqual(["ok"]);
  for (const { start, end } of all) expect(end - start).toBeLessThan(2_000);
});

test.each([
  [30, "ok"],
  [50, "VALUE_TOO_LARGE applied=no"],
])("a transaction does not lock %i large values one by one", async (count, expected) => {
  const { cluster, keys } = await startWithLargeValues(count);
  const { outcome, start, end } = await cluster.settle(send(cluster, 2, deletes(keys)));
  expect(outcome).toBe(expected);
  expect(end - start).toBeLessThan(500);
});
