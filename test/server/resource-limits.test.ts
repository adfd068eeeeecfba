/** Tests the size of a node's block cache. */
import { expect, test } from "vitest";
import { cacheBudget } from "../../src/server/resource-limits.ts";

const mebibyte = 2 ** 20;
const gibibyte = 2 ** 30;
const memory = (limitBytes: number, available = 1) => ({
  limitBytes,
  availableFraction: () => available,
});

test.each([
  [512 * mebibyte, 64 * mebibyte],
  [gibibyte, 128 * mebibyte],
  [2 * gibibyte, 512 * mebibyte],
  [128 * gibibyte, 32 * gibibyte],
  [4096 * gibibyte, 256 * gibibyte],
])("%d bytes of memory give a default cache of %d bytes", (limitBytes, bytes) => {
  expect(cacheBudget(undefined, memory(limitBytes)).bytes).toBe(bytes);
});

test("a default cache stops growing while the host is short of memory", () => {
  const mayGrow = (available: number, usedBytes: number) =>
    cacheBudget(undefined, memory(64 * gibibyte, available)).policy.mayGrow?.(usedBytes);
  expect(mayGrow(0.3, gibibyte)).toBe(true);
  expect(mayGrow(0.2, gibibyte)).toBe(false);
  expect(mayGrow(0.2, 64 * mebibyte)).toBe(true);
});

test.each([0, 40 * gibibyte])("a configured size of %d bytes applies as it is", (bytes) => {
  const budget = cacheBudget(bytes, memory(64 * gibibyte, 0.1));
  expect(budget.bytes).toBe(bytes);
  expect(budget.policy.mayGrow).toBeUndefined();
});
