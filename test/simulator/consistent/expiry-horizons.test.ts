/** A sole member reports expired keys without a write for each, and they stay expired. */
import { expect, test, vi } from "vitest";
import { WalWriter } from "../../../native-free-engine/wal/writer.ts";
import { keyNamed } from "./recorder.ts";
import { get, Scenario, set } from "./scenario.ts";

const names = Array.from({ length: 8 }, (_, i) => `locks/${i}`);
const absent = names.map(() => undefined);
const hourMs = 3_600_000;

async function write(scenario: Scenario, keys: readonly string[], ttlMs: number): Promise<void> {
  for (const key of keys) {
    const call = await scenario.settle(scenario.recorder.send(1, key, set(1, ttlMs), 4_000));
    expect(call.outcome).toBe("ok");
  }
}

/** Reads the keys one after another. */
async function read(scenario: Scenario, keys = names, node = 1): Promise<unknown[]> {
  const values: unknown[] = [];
  for (const key of keys) {
    const call = await scenario.settle(scenario.recorder.send(node, key, get, 8_000));
    values.push(call.outcome === "ok" ? call.result : call.outcome);
  }
  return values;
}

async function countSyncs(action: () => Promise<unknown>): Promise<number> {
  const spies = (["sync", "syncSync"] as const).map((one) => vi.spyOn(WalWriter.prototype, one));
  await action();
  const count = spies.flatMap(({ mock }) => mock.calls).length;
  for (const spy of spies) spy.mockRestore();
  return count;
}

async function cutPower({ cluster }: Scenario): Promise<void> {
  cluster.crash(1, 0);
  await cluster.restart(1);
  await cluster.run(1_500);
}

async function stepClock({ cluster }: Scenario, byMs: number): Promise<void> {
  cluster.clockOf(1).jump(byMs);
  await cluster.run(1_100);
}

/** Returns a sole member on which reads have reported every key of `names` as expired. */
async function startWithExpiredKeys(): Promise<Scenario> {
  const scenario = await Scenario.start({ nodes: 1 });
  await write(scenario, names, 500);
  await scenario.cluster.run(1_000);
  expect(await countSyncs(async () => expect(await read(scenario)).toEqual(absent))).toBe(1);
  return scenario;
}

test("expired keys stay expired in gets and scans after a step back of the clock and a power cut", async () => {
  const scenario = await startWithExpiredKeys();
  const { cluster } = scenario;
  const range = { gte: new Uint8Array(0), lt: undefined };
  const query = { bucket: "locks", range, reverse: false, keysOnly: true, limit: 20 };
  await stepClock(scenario, -hourMs);
  for (let start = 0; start < 2; start++) {
    const page = await cluster.runRequest(1, { kind: "range", ...query, deadlineMs: 4_000 });
    expect(page).toMatchObject({ entries: [] });
    expect(await read(scenario)).toEqual(absent);
    const { executor } = cluster.hostOf(1)!.incarnation!;
    expect(executor.read(keyNamed(names[7]!))).toEqual({ value: undefined, commit: undefined });
    await cutPower(scenario);
  }
});

test("expired keys stay expired on a new node with a slower clock", async () => {
  const scenario = await startWithExpiredKeys();
  const { cluster } = scenario;
  cluster.clockOf(await cluster.join(1)).jump(-50_000);
  expect(await cluster.pollUntil(() => cluster.isStable, 60_000)).toBe(true);
  await cluster.admin(1, "leave", { node: 1 });
  expect(await cluster.pollUntil(() => cluster.isStable, 60_000)).toBe(true);
  expect(await read(scenario, names, 2)).toEqual(absent);
});

test("a value that is written after a step back of the clock lives for its whole TTL", async () => {
  const scenario = await Scenario.start({ nodes: 1 });
  await scenario.cluster.run(10_000);
  await write(scenario, names, 20_000);
  await scenario.cluster.run(21_000);
  expect(await read(scenario)).toEqual(absent);
  await stepClock(scenario, -25_000);
  const [single, ...together] = ["locks/x", "locks/y", "locks/z"];
  await scenario.settle(scenario.recorder.transact(1, together, set(1, 15_000), 4_000));
  await write(scenario, [single!], 15_000);
  expect(await read(scenario, [single!, ...together])).toEqual([1, 1, 1]);
  await cutPower(scenario);
  expect(await read(scenario, [single!, ...together])).toEqual([1, 1, 1]);
  expect(await read(scenario)).toEqual(absent);
});

test.each([
  { when: "while the node runs", restarts: false },
  { when: "before the node starts", restarts: true },
])("a clock that steps ahead $when expires only the keys that are read", async ({ restarts }) => {
  const scenario = await Scenario.start({ nodes: 1 });
  await write(scenario, names, hourMs);
  await stepClock(scenario, 2 * hourMs);
  if (restarts) await cutPower(scenario);
  await write(scenario, ["locks/x", "locks/y"], 100);
  await scenario.cluster.run(200);
  const readKeys = ["locks/x", "locks/y", ...names.slice(5)];
  expect(await read(scenario, readKeys)).toEqual(absent.slice(0, 5));
  await stepClock(scenario, -2 * hourMs);
  await cutPower(scenario);
  expect(await read(scenario)).toEqual([1, 1, 1, 1, 1, undefined, undefined, undefined]);
});

test("keys that expire continually share syncs", async () => {
  const scenario = await Scenario.start({ nodes: 1 });
  const keys = Array.from({ length: 40 }, (_, i) => `locks/${i}`);
  const startedAt = scenario.cluster.timeline.now;
  const untilMs = (at: number): number => Math.ceil(startedAt + at - scenario.cluster.timeline.now);
  for (const [i, key] of keys.entries()) await write(scenario, [key], untilMs(2_000 + 10 * i));
  const syncs = await countSyncs(async () => {
    for (const [i, key] of keys.entries()) {
      await scenario.cluster.run(Math.max(0, untilMs(2_005 + 10 * i)));
      expect(await read(scenario, [key])).toEqual([undefined]);
    }
  });
  expect(syncs).toBeLessThanOrEqual(5);
});

test("a WATCH of an expired key gets another revision than its value had", async () => {
  const scenario = await Scenario.start({ nodes: 1 });
  const revision = async (): Promise<unknown> => {
    const result = await scenario.cluster.runRequest(1, {
      kind: "update",
      key: keyNamed(names[7]!),
      update: { kind: "redis", transactions: [], isReadOnly: true, resp: 2, prefixes: [] },
      operation: { at: 1, nonce: 1, retried: false },
      r: undefined,
      w: undefined,
      strict: false,
      deadlineMs: 4_000,
      trace: false,
    });
    return result?.kind === "stored" ? result.version : undefined;
  };
  await write(scenario, names, 500);
  const live = await revision();
  await scenario.cluster.run(1_000);
  expect(await read(scenario)).toEqual(absent);
  expect(new Set([undefined, live, await revision()]).size).toBe(3);
});
