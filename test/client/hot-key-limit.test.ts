import { expect, test } from "vitest";
import { HotKeyLimit } from "../../src/client/hot-key-limit.ts";
import { atomic, operation } from "../simulator/consistent/transaction-load.ts";

function callOf(key: string, bytes: number) {
  return {
    request: { command: atomic([operation(key, { type: "set", value: Buffer.alloc(bytes) })]) },
  };
}

test("large transactions on different keys wait for each other, and small ones pass them", () => {
  const started = [];
  const limit = new HotKeyLimit((call) => started.push(large.indexOf(call)));
  const large = [..."abcdefghij"].map((key) => callOf(key, 1 << 20));
  expect(large.filter((call) => limit.admit(call))).toHaveLength(7);
  expect(limit.admit(callOf("x", 100))).toBe(true);
  limit.delete(large[0]);
  expect(started).toEqual([7]);
  for (const call of large.slice(1)) limit.delete(call);
  expect(started).toEqual([7, 8, 9]);
});
