import { expect, test } from "vitest";
import { Trace } from "../../../src/core/requests/trace.ts";

test("a trace merges another node's events and ignores malformed ones", () => {
  const trace = new Trace(100);
  trace.add(105.123, 1, "b");
  trace.append('[{"atMs":1,"node":2,"what":"a"},{"atMs":"x"},7]', 101);
  trace.append("no json", 101);
  trace.append(undefined, 101);
  expect(JSON.parse(trace.text())).toEqual([
    { atMs: 2, node: 2, what: "a" },
    { atMs: 5.12, node: 1, what: "b" },
  ]);
});
