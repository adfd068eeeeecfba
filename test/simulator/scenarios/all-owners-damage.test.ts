/** Damages a key on every owner that has it. No node may report the key as absent. */
import { describe, expect, test } from "vitest";
import { toUpdate } from "../../../src/core/quorum/set.ts";
import type { NodeId } from "../../../src/model/base/ids.ts";
import { type Key, keyOf } from "../../../src/model/base/key.ts";
import { keyRangeOf } from "../../../src/model/base/key-range.ts";
import { Ring } from "../../../src/model/ring/ring.ts";
import type { Status } from "../../../src/protocol/admin/status.ts";
import type { Command, PutCommand } from "../../../src/protocol/commands.ts";
import { isLongRun, longOnly } from "../../support/test-size.ts";
import { SimCluster } from "../harness/cluster.ts";
import { textOf } from "../harness/workload.ts";
import { convergedValues, putCommand } from "./steps.ts";

const keys = Array.from({ length: 60 }, (_, i) => `key ${i}`);
const damagedKey = "key 30";
const storedValue = (key: string) => key.padEnd(400, ".");
const readOptions = { r: undefined, strict: false, deadlineMs: 2_000, trace: false };

/** A cluster whose nodes have flushed `keys` of one bucket to their tables. */
class Scenario {
  readonly cluster: SimCluster;
  readonly #bucket: string;

  /** The bucket is consistent unless its name is empty. */
  static async start({
    n,
    nodes = n,
    bucket = "",
  }: {
    n: number;
    nodes?: number;
    bucket?: string;
  }) {
    const cluster = new SimCluster({ seed: n, nodes, n, partitions: 8, selfHealing: true });
    const scenario = new Scenario(cluster, bucket);
    await cluster.start();
    if (bucket !== "") await cluster.admin(1, "bucket-create", { name: bucket, consistent: true });
    for (const key of keys) await scenario.write(key);
    await cluster.run(1_000);
    for (const node of cluster.live) await cluster.flush(node);
    return scenario;
  }

  constructor(cluster: SimCluster, bucket: string) {
    this.cluster = cluster;
    this.#bucket = bucket;
  }

  get owners(): readonly NodeId[] {
    return new Ring(this.cluster.ring, 0).owners(this.#partition);
  }

  get #partition(): number {
    return new Ring(this.cluster.ring, 0).partitionOf(this.#keyOf(damagedKey));
  }

  #keyOf(key: string): Key {
    return keyOf(this.#bucket, Buffer.from(key));
  }

  setCommand(key: string): PutCommand {
    const put = putCommand(this.cluster, key, storedValue(key));
    const readFirst = { r: undefined, isOnlyAttempt: true };
    return { ...put, key: this.#keyOf(key), readFirst } as PutCommand;
  }

  async write(key: string): Promise<void> {
    const set = this.setCommand(key);
    expect(await this.cluster.runRequest(1, set), key).toMatchObject({ kind: "stored" });
  }

  /** Stops the node, and flips a bit in the value of `key` in its table. */
  async stopAndDamage(node: NodeId, key = damagedKey): Promise<void> {
    await this.cluster.stop(node);
    const disk = this.cluster.diskOf(node);
    const path = this.#tablesOf(node).find((one) =>
      Buffer.from(disk.bytesOf(one)).includes(storedValue(key)),
    )!;
    const bytes = Buffer.from(disk.bytesOf(path));
    bytes[bytes.indexOf(storedValue(key)) + 20]! ^= 1;
    disk.replace(path, bytes);
    this.cluster.monitor.onDiskLost(node);
  }

  async stopAndTruncateTables(node: NodeId): Promise<void> {
    await this.cluster.stop(node);
    for (const path of this.#tablesOf(node))
      this.cluster.diskOf(node).replace(path, new Uint8Array(10));
    this.cluster.monitor.onDiskLost(node);
  }

  #tablesOf(node: NodeId): string[] {
    return this.cluster
      .diskOf(node)
      .files()
      .filter((path) => path.endsWith(".sst"));
  }

  async restart(nodes: readonly NodeId[], runMs = 30_000): Promise<void> {
    for (const node of nodes) await this.cluster.restart(node);
    await this.cluster.run(runMs);
  }

  /** The replaced node has the only copy of the key, so its removal waits until the loss is accepted. */
  async replaceIntactOwner(node: NodeId): Promise<void> {
    await this.cluster.join(1, { address: `n${node}:7400` });
    await this.cluster.run(20_000);
    expect(await this.readAll()).not.toContain("absent");
    expect((await this.status()).removals).toMatchObject([{ node }]);
    await this.cluster.admin(1, "remove", { node, acceptLoss: true });
    await this.cluster.run(40_000);
  }

  async status(): Promise<Status> {
    return (await this.cluster.admin(1, "status", {})) as Status;
  }

  /** Returns "intact", "absent", an error code, or the key's other values. */
  async read(node: NodeId, key: string): Promise<string> {
    const get = { kind: "get", key: this.#keyOf(key), ...readOptions } as const;
    const result = await this.cluster.runRequest(node, get);
    if (result?.kind !== "found") return result?.kind === "failed" ? result.code : "no reply";
    const text = result.values.map(textOf).join();
    return text === storedValue(key) ? "intact" : text || "absent";
  }

  async findIntactKeyInDamagedPartition(): Promise<string> {
    const ring = new Ring(this.cluster.ring, 0);
    for (const key of keys) {
      const isInPartition = ring.partitionOf(this.#keyOf(key)) === this.#partition;
      if (isInPartition && (await this.read(1, key)) === "intact") return key;
    }
    throw new Error("the damaged partition has no intact key");
  }

  /** Reads all keys through all nodes, and returns the distinct results in alphabetical order. */
  async readAll(): Promise<string[]> {
    const results = new Set<string>();
    for (const node of this.cluster.live)
      for (const key of keys) results.add(await this.read(node, key));
    return [...results].sort();
  }

  /** Returns the result kinds of a listing by key and a listing by token. */
  async list(): Promise<(string | undefined)[]> {
    const common = { bucket: this.#bucket, limit: 100, deadlineMs: 2_000 };
    const commands: Command[] = [
      { kind: "range", range: keyRangeOf({}), reverse: false, keysOnly: true, ...common },
      {
        kind: "scan",
        partition: this.#partition,
        after: undefined,
        prefix: Buffer.of(),
        ...common,
      },
    ];
    const kinds = [];
    for (const command of commands) kinds.push((await this.cluster.runRequest(1, command))?.kind);
    return kinds;
  }

  async expectReportedLoss(results = ["CORRUPTION", "intact"]): Promise<void> {
    expect(await this.readAll()).toEqual(results);
    expect(await this.list()).toEqual(["failed", "failed"]);
    const { damagedTables } = await this.status();
    expect(damagedTables).toContainEqual(expect.objectContaining({ hasNoReplica: true }));
  }

  async expectAcceptedLoss(): Promise<void> {
    await this.cluster.admin(1, "scrub", { acceptLoss: true });
    await this.expectRepaired(["absent", "intact"]);
    await this.write(damagedKey);
    expect(await this.read(1, damagedKey)).toBe("intact");
  }

  async expectRepaired(results = ["intact"]): Promise<void> {
    await this.cluster.run(20_000);
    expect(await this.status()).toMatchObject({ damagedTables: [], transfers: 0, rebuilding: 0 });
    expect(await this.readAll()).toEqual(results);
    expect(await this.list()).not.toContain("failed");
    expect(this.cluster.monitor.violations).toEqual([]);
  }
}

const ordinary = { kind: "an ordinary", bucket: "" };
const consistent = { kind: "a consistent", bucket: "locks" };

describe.each([ordinary, consistent])("in $kind bucket", ({ bucket }) => {
  test.runIf(isLongRun || bucket === consistent.bucket)(
    "a removal waits while the other owners have a key that is damaged on all",
    async () => {
      const scenario = await Scenario.start({ n: 3, nodes: 5, bucket });
      const { owners, cluster } = scenario;
      for (const node of owners) await scenario.stopAndDamage(node);
      await scenario.restart(owners);
      const node = owners.findLast((id) => id !== 1)!;
      cluster.destroy(node);
      await cluster.admin(1, "remove", { node });
      await cluster.run(20_000);
      expect(await scenario.read(1, damagedKey)).not.toMatch(/absent|intact/);
      expect((await scenario.status()).removals).toMatchObject([{ node, waitsFor: [] }]);
      await scenario.expectAcceptedLoss();
    },
  );

  test.runIf(isLongRun || bucket === ordinary.bucket)(
    "a write that needs the value of a lost key fails and changes nothing",
    async () => {
      const scenario = await Scenario.start({ n: 3, nodes: 5, bucket });
      const { owners, cluster } = scenario;
      for (const node of owners) await scenario.stopAndDamage(node);
      await scenario.restart(owners);
      for (const node of cluster.live) {
        const update = { kind: "increment", by: 1 };
        const increment = {
          ...toUpdate(scenario.setCommand(damagedKey), 2_000),
          update,
        } as Command;
        for (const command of [scenario.setCommand(damagedKey), increment])
          expect(await cluster.runRequest(node, command), command.kind).toMatchObject({
            code: "CORRUPTION",
            applied: "no",
          });
      }
      await scenario.expectReportedLoss();
    },
  );

  test.runIf(isLongRun || bucket === ordinary.bucket)(
    "a damaged key fails after its other owner has lost its tables",
    async () => {
      const scenario = await Scenario.start({ n: 2, bucket });
      await scenario.stopAndDamage(1);
      await scenario.stopAndTruncateTables(2);
      await scenario.restart([1, 2]);
      await scenario.expectReportedLoss();
      await scenario.expectAcceptedLoss();
    },
  );

  test("owners with damage in different keys refill each other", async () => {
    const scenario = await Scenario.start({ n: 2, bucket });
    await scenario.stopAndDamage(1);
    await scenario.stopAndDamage(2, "key 51");
    await scenario.restart([1, 2]);
    await scenario.expectRepaired();
    if (bucket !== "") return;
    const expected = Object.fromEntries(keys.map((key) => [key, [storedValue(key)]]));
    expect(await convergedValues(scenario.cluster, keys)).toEqual(expected);
  });

  test.each(["its tables", ...longOnly("a block")])(
    "no call fails while an owner that lost %s is refilled",
    async (loss) => {
      const scenario = await Scenario.start({ n: 3, bucket });
      const first = scenario.owners[0]!;
      await (loss === "a block"
        ? scenario.stopAndDamage(first)
        : scenario.stopAndTruncateTables(first));
      await scenario.restart([first], 0);
      for (const key of keys) {
        for (const node of scenario.cluster.live) {
          expect(await scenario.read(node, key)).toBe("intact");
          expect(await scenario.read(node, `new ${key}`)).toBe("absent");
        }
        await scenario.write(`new ${key}`);
        await scenario.cluster.run(100);
      }
      await scenario.expectRepaired();
    },
  );
});

describe.each([ordinary, ...longOnly(consistent)])("in $kind bucket", ({ bucket }) => {
  test("a removal waits for acceptLoss if one other owner is damaged, which is then repaired", async () => {
    const scenario = await Scenario.start({ n: 3, nodes: 5, bucket });
    const { owners, cluster } = scenario;
    const [node, damaged] = owners.filter((id) => id !== 1) as [NodeId, NodeId];
    cluster.destroy(node);
    await scenario.stopAndDamage(damaged);
    await scenario.restart([damaged], 10_000);
    await cluster.admin(1, "remove", { node });
    await cluster.run(20_000);
    expect((await scenario.status()).removals).toMatchObject([{ node, waitsFor: [] }]);
    await cluster.admin(1, "remove", { node, acceptLoss: true });
    await scenario.expectRepaired();
  });

  test.each([...longOnly({ n: 2, nodes: 2 }, { n: 3, nodes: 3 }), { n: 3, nodes: 5 }])(
    "a key that is damaged on all $n owners fails until accepted ($nodes nodes)",
    async (size) => {
      const scenario = await Scenario.start({ ...size, bucket });
      const { owners, cluster } = scenario;
      for (const node of owners) await scenario.stopAndDamage(node);
      await scenario.restart(owners, 0);
      for (let second = 0; second < 30; second++) {
        for (const node of cluster.live)
          expect(await scenario.read(node, damagedKey)).not.toBe("absent");
        await cluster.run(1_000);
      }
      await scenario.expectReportedLoss();
      for (const key of keys) await scenario.write(`new ${key}`);
      for (const node of owners) cluster.crash(node);
      await scenario.restart(owners);
      await scenario.expectReportedLoss();
      await scenario.expectAcceptedLoss();
    },
  );

  test("a damaged key fails after its only intact owner is replaced", async () => {
    const scenario = await Scenario.start({ n: 3, bucket });
    for (const node of [1, 3]) await scenario.stopAndDamage(node);
    scenario.cluster.destroy(2);
    await scenario.restart([1, 3], 10_000);
    await scenario.replaceIntactOwner(2);
    await scenario.expectReportedLoss();
    await scenario.expectAcceptedLoss();
  });

  test("one intact owner refills two owners that have lost their tables", async () => {
    const scenario = await Scenario.start({ n: 3, bucket });
    for (const node of [1, 3]) await scenario.stopAndTruncateTables(node);
    await scenario.restart([1, 3]);
    await scenario.expectRepaired();
  });
});

test.runIf(isLongRun)(
  "a damaged key fails after the replacement of its only intact owner is damaged too",
  async () => {
    const scenario = await Scenario.start({ n: 3 });
    const { cluster } = scenario;
    for (const node of [1, 3]) await scenario.stopAndDamage(node);
    cluster.destroy(2);
    await scenario.restart([1, 3], 10_000);
    await scenario.replaceIntactOwner(2);
    const replacement = cluster.live.find((node) => node !== 1 && node !== 3)!;
    await cluster.flush(replacement);
    await scenario.stopAndDamage(replacement, await scenario.findIntactKeyInDamagedPartition());
    await scenario.restart([replacement]);
    await scenario.expectReportedLoss();
    await scenario.expectAcceptedLoss();
  },
);

test("a put replaces the value of a lost key", async () => {
  const scenario = await Scenario.start({ n: 2 });
  for (const node of [1, 2]) await scenario.stopAndDamage(node);
  await scenario.restart([1, 2]);
  const put = putCommand(scenario.cluster, damagedKey, "new");
  expect(await scenario.cluster.runRequest(1, put)).toMatchObject({ kind: "stored" });
  expect(await scenario.read(2, damagedKey)).toBe("new");
});
