/**
 * Gives known violations to each of the simulator's checkers, and verifies that the checker reports
 * them.
 */

import { describe, expect, test } from "vitest";
import type { StoreOutcome } from "../../../src/core/events.ts";
import { failed } from "../../../src/model/base/failure.ts";
import { keyOf, partitionOf } from "../../../src/model/base/key.ts";
import { digestOf } from "../../../src/model/versions/digest.ts";
import {
  applyWrite,
  contextOf,
  emptyContext,
  noVersions,
  type Versions,
} from "../../../src/model/versions/versions.ts";
import type { Command, Result } from "../../../src/protocol/commands.ts";
import { encodeIndexKey } from "../../../src/store/encoding/keyspace.ts";
import type { TestWork } from "../../core/harness/single-writes.ts";
import { SimCluster } from "../harness/cluster.ts";
import { buildInitialRing, resolveSimOptions } from "../harness/cluster-options.ts";
import { readReplicas } from "../harness/inspect.ts";
import { keyFrom } from "../harness/workload.ts";
import { put } from "../scenarios/steps.ts";
import { checkHistory, type ObservedWrite } from "./history-checker.ts";
import { InvariantMonitor } from "./invariant-monitor.ts";
import { checkQuiescence, findRingViolations } from "./quiescence.ts";

const cart = keyFrom("cart");
const actor = "0".repeat(15);

function versionsOf(value: string, counter = 1, over: Versions = noVersions): Versions {
  const operation = { at: 1, nonce: counter, retried: false };
  const change = { operation, time: 1, expiresAt: 0, value: Buffer.from(value) };
  return applyWrite(over, contextOf(over), { actor: `${actor}1`, counter }, change).versions;
}

function createMonitor(): InvariantMonitor {
  return new InvariantMonitor({ partitions: 16, isCrossDc: () => false });
}

/** Tells the monitor that `node` coordinated a write and made it durable. */
function reportWrite(
  monitor: InvariantMonitor,
  node: number,
  value: string,
  counter = 1,
  outcome: StoreOutcome = { kind: "durable" },
): Versions {
  const versions = versionsOf(value, counter);
  const operation = { at: 1, nonce: counter, retried: false };
  const work: TestWork = {
    ...({ kind: "write", key: cart, context: emptyContext, targets: [] } as const),
    change: { operation, time: 1, expiresAt: 0, value: Buffer.from(value) },
    siblingsMax: 9,
    siblingBytesMax: 1_000,
  };
  const context = contextOf(versions);
  const written = { kind: "written", versions, context, isDuplicate: false, round: 0 } as const;
  monitor.onStoreResult(node, work, written);
  monitor.onStoreResult(node, work, outcome);
  return versions;
}

function putOf(value: string, counter = 1, strict = false): Command & { kind: "put" } {
  return {
    ...({ kind: "put", key: cart, context: undefined, ttlMs: 0, w: undefined } as const),
    value: Buffer.from(value),
    operation: { at: 1, nonce: counter, retried: false },
    strict,
    deadlineMs: 1_000,
    trace: false,
  };
}

function storedWith(versions: Versions, acks: number): Result {
  return { kind: "stored", context: contextOf(versions), fastest: 1, acks, trace: undefined };
}

function foundWith(versions: Versions, values: readonly string[]): Result {
  return {
    ...({ kind: "found", fastest: 1, degraded: false, written: [], trace: undefined } as const),
    values: values.map((value) => Buffer.from(value)),
    context: contextOf(versions),
  };
}

function reportReply(monitor: InvariantMonitor, command: Command, result: Result): void {
  monitor.onRequest(1, command, () => {})(result);
}

describe("the history checker", () => {
  const written = (
    value: string | undefined,
    overrides: Partial<ObservedWrite> = {},
  ): ObservedWrite => ({
    key: "a",
    value,
    knew: [],
    outcome: "acked",
    ...overrides,
  });
  const replicas = (...values: string[]) => new Map([["a", [{ values, versions: values.join() }]]]);
  const bad: [string, ObservedWrite[], string[], RegExp][] = [
    ["detects a lost write", [written("1")], [], /1 was acknowledged but lost/],
    ["detects a value that was never written", [written("1")], ["1", "2"], /2 was never written/],
    [
      "detects a rejected write that is stored",
      [written("1", { outcome: "failed" })],
      ["1"],
      /rejected but is stored/,
    ],
    [
      "detects a resurrected deleted value",
      [written("1"), written(undefined, { knew: ["1"] })],
      ["1"],
      /reappeared/,
    ],
    [
      "detects a resurrected value that was superseded transitively",
      [written("1"), written("2", { knew: ["1"] }), written("3", { knew: ["2"] })],
      ["1", "3"],
      /1 was superseded but reappeared/,
    ],
    [
      "detects siblings that are not concurrent",
      [written("1"), written("2", { knew: ["1"], outcome: "maybe" })],
      ["1", "2"],
      /2 supersedes 1, but both are stored/,
    ],
    [
      "detects a lost write when its successor is missing too",
      [written("1"), written("2", { knew: ["1"], outcome: "maybe" })],
      [],
      /1 was acknowledged but lost/,
    ],
  ];
  test.each(bad)("%s", (_name, history, values, violation) => {
    expect(checkHistory(history, replicas(...values)).join("\n")).toMatch(violation);
  });

  test("detects a lost write when its delete was never applied", () => {
    const later = written(undefined, { knew: ["1"], outcome: "maybe", operation: "1/1" });
    const history = [written("1"), later];
    expect(checkHistory(history, replicas())).toEqual([]);
    expect(checkHistory(history, replicas(), () => false)).toHaveLength(1);
  });

  test("detects replicas that differ", () => {
    const copies = ["1", "2"].map((value) => ({ values: [value], versions: value }));
    const reported = checkHistory([written("1"), written("2")], new Map([["a", copies]]));
    expect(reported).toContain("a: replicas differ");
  });
});

describe("the invariant monitor", () => {
  test("detects a dot that identifies two writes", () => {
    const monitor = createMonitor();
    reportWrite(monitor, 1, "milk");
    reportWrite(monitor, 2, "bread");
    expect(monitor.violations.join()).toMatch(/already used for/);
  });

  test("detects conflicting epochs and invalid rings", () => {
    const monitor = createMonitor();
    const ring = buildInitialRing(resolveSimOptions({ seed: 1, nodes: 3 }));
    monitor.onRingInstalled(1, ring);
    monitor.onRingInstalled(2, { ...ring, n: 2 });
    expect(monitor.violations.join()).toMatch(/has a conflicting state/);
    expect(findRingViolations(ring)).toEqual([]);
    const [first = [], ...others] = ring.owners;
    const twice = { ...ring, owners: [[1, 1, 2], ...others] };
    expect(findRingViolations(twice).join()).toMatch(/a duplicate owner/);
    const few = { ...ring, owners: [first.slice(1), ...others] };
    expect(findRingViolations(few).join()).toMatch(/2 of 3 owners/);
    const members = ring.members.map((one) => ({ ...one, state: "left" as const }));
    expect(findRingViolations({ ...ring, members }).join()).toMatch(/which is not a member/);
  });

  test("detects more acknowledgements than durable copies", () => {
    const monitor = createMonitor();
    const versions = reportWrite(monitor, 1, "milk");
    reportReply(monitor, putOf("milk"), storedWith(versions, 2));
    expect(monitor.violations.join()).toMatch(/2 acknowledgements but 1 durable copies/);
  });

  test("counts a hint that was delivered before the reply as a copy", () => {
    const monitor = createMonitor();
    const versions = reportWrite(monitor, 1, "milk");
    const entry = { key: cart, versions };
    const keeping = { kind: "store-hints", targets: [3], entry } as const;
    monitor.onStoreResult(2, keeping, { kind: "durable" });
    const merged = { kind: "merged", changed: 1, stale: 0 } as const;
    monitor.onStoreResult(3, { kind: "merge", entries: [entry], round: 0 }, merged);
    const reading = { kind: "read-hints", target: 3, bytes: 9 } as const;
    monitor.onStoreResult(2, reading, { kind: "hints", entries: [entry], isLast: true });
    const dropped = { key: cart, digest: digestOf(versions) };
    monitor.onStoreResult(
      2,
      { kind: "drop-hints", target: 3, entries: [dropped] },
      { kind: "durable" },
    );
    reportReply(monitor, putOf("milk"), storedWith(versions, 3));
    expect(monitor.violations).toEqual([]);
  });

  test("detects a dropped copy, but accepts the loss of a destroyed disk", () => {
    const [moved, destroyed] = [createMonitor(), createMonitor()];
    for (const monitor of [moved, destroyed]) {
      const versions = reportWrite(monitor, 1, "milk");
      const entries = [{ key: cart, versions }];
      const merged = { kind: "merged", changed: 1, stale: 0 } as const;
      monitor.onStoreResult(2, { kind: "merge", entries, round: 0 }, merged);
      reportReply(monitor, putOf("milk"), storedWith(versions, 2));
      expect(monitor.violations).toEqual([]);
    }
    const { partition = 0 } = moved.durability.acknowledgedWrites(cart)[0] ?? {};
    moved.onStoreResult(2, { kind: "drop-partition", partition }, { kind: "durable" });
    expect(moved.violations.join()).toMatch(/1 copies of milk are left/);
    destroyed.onDiskLost(2);
    expect(destroyed.violations).toEqual([]);
  });

  test("requires no more copies than owners after a move", () => {
    const monitor = createMonitor();
    const ring = buildInitialRing(resolveSimOptions({ seed: 1, nodes: 5 }));
    for (const { id } of ring.members) monitor.onRingInstalled(id, ring);
    const partition = partitionOf(cart, ring.owners.length);
    const owners = ring.owners[partition] ?? [];
    const before = ring.members.map(({ id }) => id).find((id) => !owners.includes(id)) ?? 0;
    const [first = 0, ...others] = owners;
    const versions = reportWrite(monitor, first, "milk");
    const merged = { kind: "merged", changed: 1, stale: 0 } as const;
    const entries = [{ key: cart, versions }];
    for (const node of [...others, before]) {
      monitor.onStoreResult(node, { kind: "merge", entries, round: 0 }, merged);
    }
    reportReply(monitor, putOf("milk"), storedWith(versions, 4));
    monitor.onStoreResult(before, { kind: "drop-partition", partition }, { kind: "durable" });
    expect(monitor.violations).toEqual([]);
    monitor.onRingInstalled(first, {
      ...ring,
      epoch: 2,
      owners: ring.owners.map(() => [...others, before]),
    });
    monitor.onStoreResult(first, { kind: "drop-partition", partition }, { kind: "durable" });
    expect(monitor.violations.join()).toMatch(/2 copies of milk are left/);
  });

  test("detects a hint that is dropped before delivery", () => {
    const monitor = createMonitor();
    const versions = versionsOf("milk");
    const entry = { key: cart, versions };
    const work: TestWork = {
      ...({ kind: "write", key: cart, context: emptyContext, targets: [3] } as const),
      change: {
        operation: { at: 1, nonce: 1, retried: false },
        time: 1,
        expiresAt: 0,
        value: Buffer.from("milk"),
      },
      siblingsMax: 9,
      siblingBytesMax: 1_000,
    };
    const context = contextOf(versions);
    const written = { kind: "written", versions, context, isDuplicate: false, round: 0 } as const;
    monitor.onStoreResult(2, work, written);
    monitor.onStoreResult(2, work, { kind: "durable" });
    const reading = { kind: "read-hints", target: 3, bytes: 9 } as const;
    monitor.onStoreResult(2, reading, { kind: "hints", entries: [entry], isLast: true });
    const dropped = { key: cart, digest: digestOf(versions) };
    const dropping = { kind: "drop-hints", target: 3, entries: [dropped] } as const;
    monitor.onStoreResult(2, dropping, { kind: "durable" });
    expect(monitor.violations.join()).toMatch(/dropped a hint with the last copy of milk/);
  });
});

describe("the reply checker", () => {
  const get: Command = {
    ...({ kind: "get", key: cart, r: undefined, strict: true } as const),
    deadlineMs: 1_000,
    trace: false,
  };

  test("detects a read context that does not cover a returned value", () => {
    const monitor = createMonitor();
    reportWrite(monitor, 1, "milk");
    reportReply(monitor, get, foundWith(noVersions, ["milk"]));
    expect(monitor.violations.join()).toMatch(/does not cover its value milk/);
  });

  test("accepts a context that covers only the attempt below the GC watermark", () => {
    const monitor = createMonitor();
    const first = reportWrite(monitor, 1, "milk");
    reportWrite(monitor, 2, "milk", 2);
    const watermark = { round: 1, expiredBefore: 0, events: [first.siblings[0]!.dot] };
    const work = {
      kind: "install-watermark",
      partition: partitionOf(cart, 16),
      watermark,
    } as const;
    monitor.onStoreResult(1, work, { kind: "durable" });
    reportReply(monitor, get, foundWith(first, ["milk"]));
    expect(monitor.violations).toEqual([]);
  });

  test("accepts a consistent value that equals one of a dropped ordinary bucket", () => {
    const monitor = createMonitor();
    reportWrite(monitor, 1, "milk");
    reportReply(monitor, get, Object.assign(foundWith(noVersions, ["milk"]), { version: "1" }));
    expect(monitor.violations).toEqual([]);
  });

  test("detects a write context that omits the request context or the new dot", () => {
    const monitor = createMonitor();
    reportWrite(monitor, 1, "milk");
    const { context } = { context: contextOf(versionsOf("milk")) };
    reportReply(monitor, { ...putOf("milk"), context }, storedWith(noVersions, 1));
    expect(monitor.violations.join()).toMatch(/does not include the request context/);
    expect(monitor.violations.join()).toMatch(/the write of milk does not cover it/);
  });

  test("detects an acknowledged write that no store applied", () => {
    const monitor = createMonitor();
    reportReply(monitor, putOf("milk"), storedWith(noVersions, 1));
    expect(monitor.violations.join()).toMatch(/acknowledged but never applied/);
  });

  test.each([true, false])(
    "a duplicate counts as applied if its value is stored: %s",
    (isStored) => {
      const monitor = createMonitor();
      const put = putOf("milk");
      const { operation } = put;
      const siblings = versionsOf("milk").siblings.map((one) => ({ ...one, operation }));
      const versions = isStored ? { ...versionsOf("milk"), siblings } : noVersions;
      const work = { kind: "write", key: cart, context: emptyContext, change: { operation } };
      monitor.replies.onStoreResult(1, work, { kind: "written", versions, isDuplicate: true });
      reportReply(monitor, put, storedWith(versions, 1));
      expect(/never applied/.test(monitor.violations.join())).toBe(!isStored);
    },
  );

  test.each([
    { isCombined: true, isRecorded: true },
    { isCombined: true, isRecorded: false },
    { isCombined: false, isRecorded: true },
  ])(
    "a duplicate applies another call only if it is combined and records that call's ID: %o",
    ({ isCombined, isRecorded }) => {
      const monitor = createMonitor();
      const put = putOf("milk");
      const context = { ...emptyContext, operations: [put.operation] };
      const change = { operation: putOf("eggs", 2).operation };
      const versions = { ...noVersions, operations: isRecorded ? [put.operation] : [] };
      const work = { kind: "write", key: cart, context, change, isCombined };
      monitor.replies.onStoreResult(1, work, { kind: "written", versions, isDuplicate: true });
      reportReply(monitor, put, storedWith(versions, 1));
      expect(/never applied/.test(monitor.violations.join())).toBe(!(isCombined && isRecorded));
    },
  );

  test("detects a stale strict read, unless a disk was lost", () => {
    const [healthy, withDiskLoss] = [createMonitor(), createMonitor()];
    for (const monitor of [healthy, withDiskLoss]) {
      const versions = reportWrite(monitor, 1, "milk");
      reportReply(monitor, putOf("milk", 1, true), storedWith(versions, 1));
      if (monitor === withDiskLoss) monitor.onDiskLost(3);
      reportReply(monitor, get, foundWith(noVersions, []));
    }
    expect(healthy.violations.join()).toMatch(/milk was acknowledged before a strict read/);
    expect(withDiskLoss.violations).toEqual([]);
  });

  test("detects a rejected write that is applied later", () => {
    const monitor = createMonitor();
    const refused = {
      code: "CONFLICT",
      message: "",
      applied: "no",
      retry: "none",
      retryAfterMs: 0,
    } as const;
    reportReply(monitor, putOf("milk"), { kind: "failed", ...refused });
    expect(monitor.violations).toEqual([]);
    reportWrite(monitor, 2, "milk");
    expect(monitor.violations.join()).toMatch(/reported as not applied, but node 2 applied it/);
  });

  test("accepts a rejected write that a full disk rolled back, unless a read returns it", () => {
    const monitor = createMonitor();
    const refused = failed("DISK_FULL", "");
    const { operation } = putOf("milk");
    reportWrite(monitor, 2, "milk", 1, refused);
    reportReply(monitor, putOf("milk"), refused);
    expect(monitor.violations).toEqual([]);
    const context = { ...emptyContext, operations: [operation] };
    const get = {
      kind: "get",
      key: cart,
      r: 1,
      strict: false,
      deadlineMs: 1,
      trace: false,
    } as const;
    reportReply(monitor, get, { kind: "found", values: [], context } as unknown as Result);
    expect(monitor.violations.join()).toMatch(/reported as not applied/);
  });
});

describe("the quiescence check", () => {
  test("reports hints until they are delivered", async () => {
    const cluster = new SimCluster({ seed: 7, nodes: 4 });
    await cluster.start();
    expect(await checkQuiescence(cluster)).toEqual([]);
    cluster.crash(3);
    await cluster.run(6_000);
    for (let i = 0; i < 12; i++) await put(cluster, 1, `key ${i}`, "kept");
    expect((await checkQuiescence(cluster)).join("\n")).toMatch(/keeps \d+ hints for 3/);
    await cluster.restart(3);
    await cluster.run(60_000);
    expect(await checkQuiescence(cluster)).toEqual([]);
  });

  test("uses the newest ring instead of the ring of a node that left", async () => {
    const cluster = new SimCluster({ seed: 3, nodes: 3 });
    await cluster.start();
    await cluster.admin(2, "leave", { node: 1 });
    const hasLeft = (): boolean => cluster.ringOf(1).members[0]?.state === "left";
    expect(await cluster.runUntil(hasLeft)).toBe(true);
    cluster.network.partition([1], [2, 3, 4]);
    expect(await cluster.join(2)).toBe(4);
    expect(await cluster.runUntil(() => cluster.isStable)).toBe(true);
    expect(cluster.ringOf(1).epoch).toBeLessThan(cluster.ring.epoch);
    const replicas = await readReplicas(cluster, ["cart"]);
    expect(replicas.get("cart")).toHaveLength(3);
  });

  test("detects a record without its header", async () => {
    const cluster = new SimCluster({ seed: 8, nodes: 3 });
    await cluster.start();
    const indexKey = encodeIndexKey(keyOf("chat@rows", Buffer.from("c/1")));
    void cluster.engineOf(2).put(indexKey, Uint8Array.of(1, 0x40, 0));
    await cluster.run(5_000);
    expect(await checkQuiescence(cluster)).toEqual([
      'node 2: key "c/1" of bucket "chat@rows" has no header',
    ]);
  });

  test("detects a Merkle tree that does not match its store", async () => {
    const cluster = new SimCluster({ seed: 8, nodes: 3 });
    await cluster.start();
    await put(cluster, 1, "a", "here");
    await cluster.run(5_000);
    const store = cluster.storeOf(2);
    const run = store.run.bind(store);
    store.run = (work, done) =>
      run(work, (outcome) => {
        if (outcome.kind !== "tree" || work.kind !== "tree" || work.level !== "leaves") {
          done(outcome);
          return;
        }
        const [first = { high: 0, low: 0 }, ...others] = outcome.hashes;
        done({ ...outcome, hashes: [{ ...first, low: first.low ^ 1 }, ...others] });
      });
    const reasons = (await checkQuiescence(cluster)).join("\n");
    expect(reasons).toMatch(/the tree of partition 0 at node 2 does not match its store/);
    expect(reasons).toMatch(/the trees of partition 0 differ/);
  });
});

describe("sets in the history", () => {
  const acked = (value: string): ObservedWrite => ({
    key: "cart",
    value,
    knew: [],
    outcome: "acked",
  });
  const check = (history: readonly ObservedWrite[], values: readonly string[]): string[] =>
    checkHistory(history, new Map([["cart", [{ values, versions: "" }]]]));

  test("a value that only some attempts superseded may remain or disappear", () => {
    const history = [acked("a"), { ...acked("b"), maySupersede: ["a"] }];
    expect(check(history, ["a", "b"])).toEqual([]);
    expect(check(history, ["b"])).toEqual([]);
  });

  test("two writes that superseded each other are reported as lost", () => {
    const history = [
      { ...acked("a"), maySupersede: ["b"] },
      { ...acked("b"), knew: ["a"] },
    ];
    expect(check(history, [])).toEqual([
      "cart: a was acknowledged but lost",
      "cart: b was acknowledged but lost",
    ]);
  });
});
