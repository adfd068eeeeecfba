/** Tests how the viewers of `bench watch` read and check events. */
import { expect, test } from "vitest";
import { Arrivals } from "../../bench/cluster/watch/arrivals.ts";
import { EventScanner } from "../../bench/cluster/watch/event-stream.ts";
import { keyOf, valueFor } from "../../bench/cluster/watch/subscription.ts";

test("a repeated event does not make up for a missing one", () => {
  const arrivals = new Arrivals();
  for (const [time, index] of [0, 2, 2].entries()) arrivals.record(index, time);
  expect(arrivals.has(3)).toBe(false);
  arrivals.record(1, 9);
  expect([arrivals.has(3), arrivals.times]).toEqual([true, [0, 9, 1]]);
});

test("the scanner finds each event, wherever a chunk ends", () => {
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
    const scanner = new EventScanner({ onWrite: record, onOther: record });
    scanner.push(text.slice(0, at));
    scanner.push(text.slice(at));
    expect(seen).toEqual(["reset", 3, "ready"]);
  }
});
