/** Several transactions of one client in one `atomic` command. */

import { describe, expect, test } from "vitest";
import type { KeyOperation } from "../../../src/core/updates/atomic.ts";
import { Scenario } from "./scenario.ts";
import { atomic, increments, operation, outcomeOf } from "./transaction-load.ts";
import { coordinator, isAbout, runTransactions, stepNameOf } from "./transaction-scenario.ts";

const times = <T>(length: number, create: (index: number) => T): T[] =>
  Array.from({ length }, (_, index) => create(index));

describe("a node", () => {
  const read = (key: string) => operation(key, { type: "get" });
  const add = (key: string) => operation(key, { type: "increment", by: 1 });
  const check = (key: string, version: string) =>
    operation(key, { type: "check", condition: { kind: "version", versions: [version] } });
  const batch = (parts: readonly KeyOperation[][]) => ({
    ...atomic(parts.flat()),
    partSizes: parts.map(({ length }) => length),
  });

  test("gives each part its own version, also in a group, and stores the last", async () => {
    const { cluster } = await Scenario.start();
    const commands = [2, 3, 500, 600, 1_023, 4].flatMap((count) => [
      increments(["a"]),
      batch([...times(count, () => [add("a")]), [read("absent")]]),
    ]);
    const replies = await cluster.settle(
      Promise.all(commands.map((one) => cluster.request(1, one))),
    );
    const versions = replies
      .flatMap(({ results }) => results.filter(({ count }) => count !== undefined))
      .sort((a, b) => a.count - b.count)
      .map(({ version }) => version);
    expect(versions).toHaveLength(2_138);
    expect([...new Set(versions)].sort()).toEqual(versions);
    const { failures } = await cluster.runRequest(
      1,
      batch(versions.slice(-2).map((version) => [check("a", version)])),
    );
    expect(failures.map((failure) => failure?.code)).toEqual(["PRECONDITION_FAILED", undefined]);
  });

  test("fails a part alone, with its own index and the stored version", async () => {
    const { cluster } = await Scenario.start();
    const [{ version: old }] = (await cluster.runRequest(1, increments(["a"]))).results;
    const parts = [[check("a", old), add("a")], [add("b"), check("a", old)], [add("b")]];
    const { results, failures } = await cluster.runRequest(1, batch(parts));
    const [{ version }] = (await cluster.runRequest(1, atomic([read("a")]))).results;
    const message = `operation 1: the key is at version ${version}; read it again`;
    expect(failures).toEqual([
      undefined,
      { code: "PRECONDITION_FAILED", index: 1, message },
      undefined,
    ]);
    expect(results).toMatchObject([{}, { count: 2, version }, {}, {}, { count: 1 }]);
  });

  test("refuses a batch that is malformed or over a limit", async () => {
    const { cluster } = await Scenario.start();
    for (const [command, problem] of [
      [{ ...increments(["a", "b"]), partSizes: [1] }, "its parts have 1"],
      [batch([[add("a")], []]), "got 0"],
      [batch([times(1_001, () => add("a"))]), "got 1001"],
      [batch([times(101, (i) => add(`${i}`))]), "101 keys"],
      [batch(times(513, (i) => [add(`${i}`)])), "513 keys"],
      [batch(times(1_025, () => [add("a")])), "1025 transactions"],
      [batch(times(5, () => times(1_000, () => add("a")))), "5000 operations"],
    ] as const)
      expect(await cluster.runRequest(1, command)).toMatchObject({
        code: "INVALID_ARGUMENT",
        message: expect.stringContaining(problem),
      });
  });

  test.each(["running", "waiting"])("names the stalled key of a %s batch", (state) =>
    runTransactions(async ({ cluster, names: [silent, usable] }) => {
      cluster.intercept = (_from, _to, message) =>
        stepNameOf(message) === "lock" && isAbout(silent, message);
      const earlier = state === "waiting" && cluster.request(coordinator, increments([silent]));
      const start = cluster.timeline.now;
      const reply = await cluster.runRequest(
        coordinator,
        batch([[add(usable)], [add(usable), add(silent)]]),
      );
      expect([outcomeOf(reply), reply.index]).toEqual(["CONFLICT applied=no", 2]);
      expect(cluster.timeline.now - start).toBeLessThan(1_500);
      if (earlier) await cluster.settle(earlier);
      cluster.intercept = () => false;
    }),
  );
});
