/** Creating and dropping consistent buckets in a simulated cluster. */
import { describe, expect, test } from "vitest";
import type { NodeId } from "../../../src/model/base/ids.ts";
import { keyOf } from "../../../src/model/base/key.ts";
import { keyRangeOf } from "../../../src/model/base/key-range.ts";
import type { Command, PutCommand, Result } from "../../../src/protocol/commands.ts";
import { SimCluster } from "../harness/cluster.ts";
import type { SimClusterOptions } from "../harness/cluster-options.ts";
import { healthyNetwork } from "../harness/network.ts";
import { textOf } from "../harness/workload.ts";

const consistent = { name: "locks", consistent: true };
const defaults = { name: "locks", r: 0, w: 0, resolver: "siblings", ttlMs: 0 };
const common = { strict: false, deadlineMs: 2_000, trace: false };
let operations = 0;

async function startCluster(options: Partial<SimClusterOptions> = {}): Promise<SimCluster> {
  const cluster = new SimCluster({ seed: 1, nodes: 3, partitions: 4, ...options });
  await cluster.start();
  return cluster;
}

function setCommand(cluster: SimCluster, value?: string, bucket = "locks"): PutCommand {
  return {
    kind: "put",
    key: keyOf(bucket, Buffer.from("key")),
    value: value === undefined ? undefined : Buffer.from(value),
    context: undefined,
    readFirst: { r: undefined, isOnlyAttempt: true },
    operation: { at: Math.floor(cluster.timeline.now), nonce: ++operations, retried: false },
    ttlMs: undefined,
    w: undefined,
    ...common,
  };
}

async function set(cluster: SimCluster, at: NodeId, value?: string): Promise<Result | undefined> {
  const result = await cluster.runRequest(at, setCommand(cluster, value));
  expect(result).toMatchObject({ kind: "stored" });
  return result;
}

async function get(cluster: SimCluster, at: NodeId, bucket = "locks"): Promise<string[]> {
  const key = keyOf(bucket, Buffer.from("key"));
  const result = await cluster.runRequest(at, { kind: "get", key, r: undefined, ...common });
  if (result?.kind !== "found") throw new Error(`get at ${at}: ${JSON.stringify(result)}`);
  return result.values.map(textOf);
}

function createCommand(args: object = consistent): Command {
  const text = JSON.stringify(args);
  return { kind: "admin", name: "bucket-create", arguments: text, deadlineMs: 5_000 };
}

async function bucketsAt(cluster: SimCluster, at: NodeId): Promise<object[]> {
  return ((await cluster.admin(at, "bucket-list", {})) as { buckets: object[] }).buckets;
}

async function runAll(cluster: SimCluster, requests: Promise<Result | undefined>[]) {
  let results: (Result | undefined)[] | undefined;
  void Promise.all(requests).then((all) => {
    results = all;
  });
  await cluster.runUntil(() => results !== undefined);
  return results ?? [];
}

describe("creating a consistent bucket", () => {
  test("is refused while a data centre of one node is down", async () => {
    const cluster = await startCluster({ dcOf: (id) => (id === 3 ? "north" : "east") });
    cluster.crash(3);
    await cluster.run(6_000);
    const result = await cluster.runRequest(1, createCommand());
    expect(result).toMatchObject({ code: "QUORUM_UNAVAILABLE" });
    expect(JSON.stringify(result)).toContain("north");
    await cluster.restart(3);
    await cluster.run(3_000);
    await cluster.admin(1, "bucket-create", consistent);
  });

  test("replaces the settings of an empty bucket, and only its TTL can change", async () => {
    const cluster = await startCluster();
    await cluster.admin(1, "bucket-create", { name: "locks", resolver: "lww", w: 3 });
    await set(cluster, 1, "deleted");
    await set(cluster, 1);
    await cluster.admin(2, "bucket-create", consistent);
    await cluster.admin(3, "bucket-set", { name: "locks", ttlMs: 9 });
    expect(await bucketsAt(cluster, 1)).toEqual([
      { ...defaults, ttlMs: 9, consistent: true, home: "dc1" },
    ]);
    for (const change of [{ r: 1 }, { w: 1 }, { resolver: "lww" }, { consistent: false }]) {
      const changed = cluster.admin(1, "bucket-set", { name: "locks", ...change });
      await expect(changed).rejects.toThrow("INVALID_ARGUMENT");
    }
    for (const args of [{ name: "locks", ttlMs: 9 }, consistent])
      await cluster.admin(1, "bucket-create", args);
    for (const args of [
      { name: "locks", resolver: "siblings" },
      { ...consistent, ttlMs: 0 },
    ])
      await expect(cluster.admin(1, "bucket-create", args)).rejects.toThrow("BUCKET_EXISTS");
  });

  test("refuses invalid settings", async () => {
    const cluster = await startCluster();
    const invalid = [{ r: 2 }, { resolver: "lww" }, { home: "dc9" }, { consistent: "yes" }];
    for (const args of [...invalid, { consistent: false, home: "dc1" }]) {
      const created = cluster.admin(1, "bucket-create", { ...consistent, ...args });
      await expect(created).rejects.toThrow("INVALID_ARGUMENT");
    }
    expect(await bucketsAt(cluster, 1)).toEqual([]);
  });

  test("fails if the bucket has data, and restores its settings", async () => {
    const cluster = await startCluster();
    await set(cluster, 1, "kept");
    const refusal = /BUCKET_EXISTS: bucket "locks" has data/;
    await expect(cluster.admin(2, "bucket-create", consistent)).rejects.toThrow(refusal);
    expect(cluster.ringOf(3).buckets).toEqual([]);
    await cluster.admin(1, "bucket-create", { name: "locks", resolver: "lww", ttlMs: 60_000 });
    await expect(cluster.admin(2, "bucket-create", consistent)).rejects.toThrow(refusal);
    expect(cluster.ringOf(3).buckets).toEqual([{ ...defaults, resolver: "lww", ttlMs: 60_000 }]);
    expect(await get(cluster, 3)).toEqual(["kept"]);
  });

  test("finds a value that only a hint holds", async () => {
    const cluster = await startCluster({ nodes: 5, n: 1, r: 1, w: 2 });
    const { high } = keyOf("locks", Buffer.from("key"));
    const owner = cluster.ring.owners[high >>> 30]![0]!;
    const other = cluster.ids.find((id) => id !== owner)!;
    cluster.crash(owner);
    await cluster.run(8_000);
    const put = { ...setCommand(cluster, "hinted"), readFirst: undefined, w: 1 };
    expect(await cluster.runRequest(other, put)).toMatchObject({ kind: "stored" });
    await expect(cluster.admin(other, "bucket-create", consistent)).rejects.toThrow("has hints");
  });

  test("needs all but w - 1 members", async () => {
    const cluster = await startCluster({ nodes: 5, partitions: 8 });
    cluster.crash(5);
    await cluster.admin(1, "bucket-create", consistent);
    cluster.crash(4);
    const created = cluster.admin(1, "bucket-create", { ...consistent, name: "other" });
    await expect(created).rejects.toThrow(/QUORUM_UNAVAILABLE.*node 4, node 5/);
    expect(cluster.ringOf(2).buckets.map(({ name }) => name)).toEqual(["locks"]);
  });

  test.each(["row read", "range", "scan"] as const)(
    "a %s at a node that missed the creation returns the acknowledged key",
    async (listing) => {
      const bucket = "locks@rows";
      const owners = [0, 1, 2, 3].map(() => [1, 2, 3, 4, 5]);
      const cluster = await startCluster({ nodes: 5, n: 5, r: 2, w: 2, owners });
      await cluster.run(3_000);
      const key = keyOf(bucket, Buffer.from("a/1"));
      // Node 5 receives no ring, and only nodes 1 to 3 receive the write.
      cluster.intercept = (from, to, { kind }) =>
        (to === 5 && /^(ring|prepare|accept|commit|decide)/.test(kind)) ||
        (from > 3 !== to > 3 && /^(ballot|write|hints|tree)/.test(kind));
      await cluster.admin(1, "bucket-create", { name: bucket, consistent: true });
      const write = { ...setCommand(cluster, "acknowledged"), key, deadlineMs: 10_000 };
      expect(await cluster.runRequest(1, write)).toMatchObject({ kind: "stored" });
      expect(cluster.ringOf(5).epoch).toBeLessThan(cluster.ringOf(1).epoch);
      // Nodes 4 and 5 are a read quorum of an ordinary bucket.
      const [isHeld, releaseAt] = [cluster.intercept, cluster.now + 2_000];
      cluster.intercept = (from, to, message) =>
        cluster.now < releaseAt
          ? isHeld(from, to, message) || (from <= 3 && /^(range|list)-reply/.test(message.kind))
          : false;
      const page = { bucket, limit: 10, deadlineMs: 10_000 };
      const prefix = Buffer.from(listing === "row read" ? "a/" : "");
      const range = { range: keyRangeOf({ prefix }), reverse: false, keysOnly: false };
      const result = await cluster.runRequest(
        5,
        listing === "scan"
          ? { kind: "scan", ...page, partition: key.high >>> 30, after: undefined, prefix }
          : { kind: "range", ...page, ...range, isSloppy: listing === "row read" },
      );
      expect(result).toMatchObject({ kind: "page", entries: [{ key: { low: key.low } }] });
    },
  );

  test("is refused while a removed owner and a member can form a write quorum", async () => {
    const cluster = await startCluster({ nodes: 5, partitions: 8 });
    const [removed, member, creator] = cluster.ring.owners[0] as [NodeId, NodeId, NodeId];
    const others = cluster.ids.filter((id) => id !== removed && id !== member);
    cluster.network.partition([removed, member], others);
    await cluster.run(8_000);
    await cluster.admin(creator, "remove", { node: removed });
    const refusal = await cluster.admin(creator, "bucket-create", consistent).catch(String);
    expect(await set(cluster, member, "acknowledged")).toMatchObject({ acks: 2 });
    expect(refusal).toContain("QUORUM_UNAVAILABLE");
    expect(refusal).toContain(`node ${member}, node ${removed} (its removal has not finished)`);
    cluster.network.heal();
    await cluster.run(10_000);
    expect(await get(cluster, creator)).toEqual(["acknowledged"]);
  });

  test.each([
    ["remove --accept-loss", "remove", { node: 5, acceptLoss: true }],
    ["a finished removal", "remove", { node: 5 }],
  ])("is refused while a silent member may have missed %s", async (_, command, args) => {
    // Node 5 shares no partition with node 4, so its moves finish without that node.
    const owners = [
      [1, 2, 5],
      [1, 2, 3],
      [1, 2, 4],
      [2, 3, 4],
    ];
    const cluster = await startCluster({ nodes: 5, owners });
    cluster.network.partition([4, 5], [1, 2, 3]);
    await cluster.run(8_000);
    await cluster.admin(1, command, args);
    await cluster.runUntil(() => !cluster.ringOf(1).owners.flat().includes(5));
    const refusal = await cluster.admin(1, "bucket-create", consistent).catch(String);
    expect(await set(cluster, 4, "acknowledged")).toMatchObject({ acks: 2 });
    expect(refusal).toMatch(/QUORUM_UNAVAILABLE.*node 5 \(it is a former member.*remove node 4/);
    cluster.network.heal();
    await cluster.run(10_000);
    expect(await get(cluster, 1)).toEqual(["acknowledged"]);
  });

  describe("while a write of nodes 4 and 5 has not reached the other nodes", () => {
    /** Starts five nodes, of which 4, 5 and 1 own the key. */
    async function startFiveNodes(w = 2): Promise<SimCluster> {
      const partition = keyOf("locks", Buffer.from("key")).high >>> 30;
      const owners = [0, 1, 2, 3].map((one) => (one === partition ? [4, 5, 1] : [1, 2, 3]));
      const cluster = await startCluster({ nodes: 5, owners, w });
      await cluster.run(3_000);
      return cluster;
    }

    /** Writes the key while nodes 4 and 5 are cut off. Afterwards, only data cannot leave those two. */
    async function writeOnTwoNodes(cluster: SimCluster): Promise<void> {
      cluster.network.partition([4, 5], [1, 2, 3]);
      const write = { ...setCommand(cluster, "acknowledged"), w: 2 };
      expect(await cluster.runRequest(4, write)).toMatchObject({ acks: 2 });
      cluster.intercept = (from, to, { kind }) =>
        from > 3 !== to > 3 && /^(write|hints|tree|transfer)/.test(kind);
      cluster.network.heal();
    }

    async function expectWriteToSurvive(cluster: SimCluster, refusal: RegExp): Promise<void> {
      const outcome = await cluster.admin(1, "bucket-create", consistent).catch(String);
      cluster.intercept = () => false;
      cluster.network.heal();
      await cluster.run(20_000);
      expect(await get(cluster, 1)).toEqual(["acknowledged"]);
      expect(outcome).toMatch(refusal);
    }

    test("is refused if node 5 was removed, and node 4 is cut off after it learnt of that", async () => {
      const cluster = await startFiveNodes();
      await writeOnTwoNodes(cluster);
      cluster.destroy(5);
      await cluster.run(3_000);
      await cluster.admin(1, "remove", { node: 5, acceptLoss: true });
      await cluster.run(5_000);
      expect(cluster.ringOf(4).owners.flat()).not.toContain(5);
      cluster.network.partition([4], [1, 2, 3]);
      await expectWriteToSurvive(cluster, /QUORUM_UNAVAILABLE.*node 5 \(it is a former member/);
      expect(await cluster.runUntil(() => !cluster.ringOf(1).recentRemovals)).toBe(true);
      cluster.crash(4);
      await expect(cluster.admin(1, "bucket-create", consistent)).rejects.toThrow("BUCKET_EXISTS");
    });

    /** Node 4 misses the leave of node 5, and writes to that node before it learns that its partition has moved. */
    async function writeDuringLeave(w = 2): Promise<SimCluster> {
      const cluster = await startFiveNodes(w);
      cluster.network.partition([4], [1, 2, 3, 5]);
      await cluster.admin(1, "leave", { node: 5 });
      const hasMoved = (): boolean => !cluster.ringOf(1).owners.flat().includes(5);
      cluster.intercept = (_, to, { kind }) => to > 3 && kind === "ring" && hasMoved();
      expect(await cluster.runUntil(hasMoved)).toBe(true);
      cluster.network.heal();
      cluster.network.partition([4, 5], [1, 2, 3]);
      await cluster.runUntil(() => cluster.coreOf(4).peers.isUp(5));
      await writeOnTwoNodes(cluster);
      return cluster;
    }

    test("is refused if node 5 has handed the write over to node 4 and left", async () => {
      const cluster = await writeDuringLeave();
      const hasLeft = (): boolean => cluster.ringOf(1).members[4]?.state === "left";
      expect(await cluster.runUntil(hasLeft)).toBe(true);
      cluster.network.partition([4, 5], [1, 2, 3]);
      await expectWriteToSurvive(cluster, /QUORUM_UNAVAILABLE.*node 5 \(it is a former member/);
    });

    test("is refused if node 5 has yet to hand the write over, and node 4 is cut off", async () => {
      const cluster = await writeDuringLeave();
      cluster.network.partition([4], [1, 2, 3, 5]);
      await cluster.run(3_000);
      await expectWriteToSurvive(cluster, /QUORUM_UNAVAILABLE.*node 5 \(it is handing over/);
    });

    test("waits for the handover of node 5 if every node is reachable", async () => {
      const cluster = await writeDuringLeave(1);
      // Node 4 delivers its hints, so that only the handover can delay the creation.
      cluster.intercept = (from, _, { kind }) =>
        from === 5 && /^(write|hints|tree|transfer)/.test(kind);
      await cluster.run(3_000);
      const [holdsHandover, releaseAt] = [cluster.intercept, cluster.now + 500];
      cluster.intercept = (...message) => cluster.now < releaseAt && holdsHandover(...message);
      await expectWriteToSurvive(cluster, /BUCKET_EXISTS/);
    });

    test("is refused if node 5 was rolled back, and node 4 is cut off", async () => {
      const cluster = await startFiveNodes();
      cluster.crash(5);
      const image = cluster.imageOf(5);
      await cluster.restart(5);
      await cluster.run(3_000);
      await writeOnTwoNodes(cluster);
      cluster.network.partition([4], [1, 2, 3, 5]);
      cluster.crash(5);
      cluster.restore(5, image);
      await cluster.restart(5);
      await cluster.run(5_000);
      await expectWriteToSurvive(cluster, /QUORUM_UNAVAILABLE.*node 5 \(it is rebuilding/);
    });
  });

  test("ignores a removal once the members are repaired, also after a full restart", async () => {
    const cluster = await startCluster({ nodes: 5 });
    cluster.destroy(5);
    await cluster.admin(1, "remove", { node: 5, acceptLoss: true });
    expect(cluster.ringOf(1).recentRemovals).toEqual([{ node: 5, epoch: cluster.ringOf(1).epoch }]);
    await cluster.runUntil(() => cluster.live.every((id) => !cluster.ringOf(id).recentRemovals));
    for (const id of [1, 2, 3, 4]) cluster.crash(id);
    for (const id of [1, 2, 3]) await cluster.restart(id);
    await cluster.run(8_000);
    await cluster.admin(1, "bucket-create", consistent);
  });

  test("succeeds during a removal if every member answers", async () => {
    const cluster = await startCluster({ nodes: 5, partitions: 8 });
    cluster.crash(5);
    await cluster.run(8_000);
    await cluster.admin(1, "remove", { node: 5 });
    expect(cluster.ringOf(1).owners.flat()).toContain(5);
    await cluster.admin(1, "bucket-create", consistent);
  });

  test("succeeds for fifty concurrent requests in two data centres", async () => {
    const cluster = await startCluster({ nodes: 6, dcOf: (id) => (id <= 3 ? "east" : "west") });
    const { epoch } = cluster.ring;
    const requests = Array.from({ length: 50 }, (_, i) =>
      cluster.request(1 + (i % 6), createCommand()),
    );
    for (const result of await runAll(cluster, requests))
      expect(result).toMatchObject({ json: expect.stringContaining('"consistent":true') });
    expect(cluster.ring.epoch).toBe(epoch + 2);
  });

  test("is completed by another node if the creator crashes", async () => {
    const cluster = await startCluster();
    cluster.submit(1, createCommand(), () => {});
    await cluster.runUntil(() => cluster.ringOf(2).buckets.length > 0);
    cluster.crash(1);
    expect(await bucketsAt(cluster, 2)).toEqual([]);
    const refused = await cluster.runRequest(2, setCommand(cluster, "early"));
    expect(refused).toMatchObject({ code: "NOT_READY", applied: "no" });
    await cluster.run(10_000);
    expect(await set(cluster, 3, "value")).toHaveProperty("version", expect.any(String));
  });

  test("excludes a racing ordinary write", async () => {
    const outcomes = new Set<string>();
    const conditions = { ...healthyNetwork, delayMsMin: 1, delayMsMax: 20 };
    const cluster = await startCluster({ conditions, diskMsMax: 20 });
    for (let delayMs = 0; delayMs < 160; delayMs += 10) {
      const name = `bucket ${delayMs}`;
      const creation = cluster.request(1, createCommand({ name, consistent: true }));
      await cluster.run(delayMs);
      const write = cluster.request(2, { ...setCommand(cluster, "raced", name), w: 1 });
      const [created, written] = await runAll(cluster, [creation, write]);
      const isOrdinary = written?.kind === "stored" && written.version === undefined;
      if (isOrdinary) expect(created, name).toMatchObject({ code: "BUCKET_EXISTS" });
      if (written?.kind === "stored") expect(await get(cluster, 2, name)).toEqual(["raced"]);
      outcomes.add(created?.kind ?? "none");
    }
    expect([...outcomes].sort()).toEqual(["answer", "failed"]);
  });

  test("refuses a set that read the key before the bucket became pending", async () => {
    const cluster = await startCluster({ nodes: 5, partitions: 8 });
    const [coordinator, slow] =
      cluster.ring.owners[keyOf("locks", Buffer.from("key")).high >>> 29]!;
    const creator = cluster.ids.find((id) => id !== coordinator && id !== slow)!;
    cluster.freeze(slow!);
    const readFirst = { r: 3, isOnlyAttempt: true };
    const command = { ...setCommand(cluster, "raced"), readFirst, w: 1, strict: true };
    const write = cluster.request(coordinator!, { ...command, deadlineMs: 10_000 });
    const creation = cluster.request(creator, createCommand());
    await cluster.run(100);
    cluster.thaw(slow!);
    const [written, created] = await runAll(cluster, [write, creation]);
    expect(written).toMatchObject({ code: "NOT_READY", applied: "no" });
    expect(created).toMatchObject({ kind: "answer" });
  });

  test("is not confirmed by a member that still accepts ordinary writes", async () => {
    const cluster = await startCluster();
    const question = { ask: "bucket-value", bucket: "locks", epoch: cluster.ring.epoch + 1 };
    const answers: string[] = [];
    cluster.onEffect = (node, effect) => {
      if (node === 3 && effect.kind === "send" && effect.message.kind === "survey-reply")
        answers.push(effect.message.answer);
    };
    const text = JSON.stringify({ ...question, place: "data" });
    const message = { kind: "survey", request: 1 << 20, question: text } as const;
    cluster.inject(3, { kind: "message", from: 1, message });
    await cluster.run(200);
    await set(cluster, 3, "late");
    await cluster.admin(1, "bucket-create", { name: "other" });
    await cluster.run(200);
    expect(answers.filter((one) => one.includes("hasValue")).map((one) => JSON.parse(one))).toEqual(
      [expect.objectContaining({ hasValue: true })],
    );
  });
});

test("a dropped bucket's name works as either kind, also on a node that missed the drop", async () => {
  const gcTuning = { intervalMs: 2_000, retryMs: 500, restMs: 200, skewMs: 1_000 };
  const cluster = await startCluster({ gcTuning });
  for (const [round, isConsistent] of [true, false, true, true, false].entries()) {
    if (isConsistent) await cluster.admin(1, "bucket-create", consistent);
    for (const id of cluster.ids) expect(await get(cluster, id)).toEqual([]);
    await set(cluster, 2, `value ${round}`);
    await cluster.run(round * 2_000);
    for (const id of cluster.ids) expect(await get(cluster, id)).toEqual([`value ${round}`]);
    cluster.crash(3);
    await cluster.run(1_000);
    await set(cluster, 1);
    await cluster.admin(1, "bucket-drop", { name: "locks" });
    await cluster.restart(3);
    await cluster.run(3_000);
    await cluster.admin(1, "repair", {});
  }
});
