/** Tests the arguments of `bench watch`, and how its consumer reads and checks events. */
import { describe, expect, test } from "vitest";
import { Arrivals } from "../../bench/cluster/watch/arrivals.ts";
import { EventScanner } from "../../bench/cluster/watch/event-stream.ts";
import { parseWatchOptions, watchUsage } from "../../bench/cluster/watch/options.ts";
import { watchStores } from "../../bench/cluster/watch/stores.ts";
import { keyOf, valueFor } from "../../bench/cluster/watch/subscription.ts";

describe("arguments", () => {
  const runsOf = (...argv: string[]) =>
    parseWatchOptions(argv)!.plan.flatMap(({ runs }) =>
      runs.map(({ stores, settings }) => `${stores.map(({ name }) => name)} ${settings.viewers}`),
    );

  test("a store takes turns with its baseline for up to 100 viewers", () => {
    expect(runsOf("viewers", "--stores", "everwrite-http", "--baseline", "old")).toEqual([
      "everwrite-http,baseline-http 1",
      "everwrite-http,baseline-http 100",
      "everwrite-http 1000",
    ]);
  });

  test("--stores and --viewers select one row", () => {
    expect(runsOf("viewers", "--stores", "etcd", "--viewers", "7")).toEqual(["etcd 7"]);
  });

  test("each part has its own default rate, which --rate overrides", () => {
    const ratesOf = (...flags: string[]) =>
      parseWatchOptions(["latency", "viewers", ...flags])!.plan.map((one) => one.settings.rate);
    expect([ratesOf(), ratesOf("--rate", "5")]).toEqual([
      [1000, 200],
      [5, 5],
    ]);
  });

  test("the help names every store", () => {
    expect(watchUsage.split(/[\s,]+/)).toEqual(
      expect.arrayContaining(watchStores.map(({ name }) => name)),
    );
  });
});

describe("arrivals", () => {
  test("a repeated event does not make up for a missing one", () => {
    const arrivals = new Arrivals();
    for (const [time, index] of [0, 2, 2].entries()) arrivals.record(index, time);
    expect(arrivals.has(3)).toBe(false);
    arrivals.record(1, 9);
    expect([arrivals.has(3), arrivals.times]).toEqual([true, [0, 9, 1]]);
  });

  test("the event of a hot key stands for its skipped writes, until the key goes back", () => {
    const arrivals = new Arrivals(2);
    arrivals.record(4, 10);
    arrivals.record(1, 11);
    expect(arrivals.has(5)).toBe(false);
    arrivals.record(3, 12);
    expect([arrivals.has(5), arrivals.times]).toEqual([true, [10, 11, 10, 12, 10]]);
    arrivals.record(2, 13);
    expect(arrivals.has(5)).toBe(false);
  });
});

test.each([
  ["key", 3],
  ["value", 1203],
] as const)("the scanner finds each %s and the cursor, wherever a chunk ends", (field, index) => {
  const put = JSON.stringify({ type: "put", key: keyOf(3), value: valueFor(1203) });
  const text = [
    'retry: 1000\nevent: reset\ndata: {"type":"reset"}\nid:',
    `event: put\ndata: ${put}\nid: first`,
    'event: ready\ndata: {"type":"ready"}\nid: second',
    "id: third",
    ":\n\n",
  ].join("\n\n");
  for (let at = 0; at <= text.length; at++) {
    const seen: unknown[] = [];
    const record = (event: unknown): void => void seen.push(event);
    const scanner = new EventScanner(field, { onWrite: record, onOther: record });
    scanner.push(text.slice(0, at));
    scanner.push(text.slice(at));
    expect([...seen, scanner.cursor]).toEqual(["reset", index, "ready", "third"]);
  }
});
