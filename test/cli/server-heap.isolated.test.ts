/** Tests when a serving process runs a garbage collection of its own. */
import { expect, test } from "vitest";
import { createIdleCollector } from "../../bin/cli/server-heap.ts";

test("an idle process collects once after its memory has grown, and a busy one never", () => {
  const state = { cpuMs: 0, mebibytes: 20, collections: 0 };
  const check = createIdleCollector({
    cpuMs: () => state.cpuMs,
    heldBytes: () => state.mebibytes << 20,
    collect: () => void state.collections++,
  });
  const collectionsAfter = (cpuMs: number, mebibytes: number): number => {
    state.cpuMs += cpuMs;
    state.mebibytes = mebibytes;
    check();
    return state.collections;
  };
  expect(collectionsAfter(50, 40)).toBe(0);
  expect(collectionsAfter(4_000, 300)).toBe(0);
  expect(collectionsAfter(50, 300)).toBe(1);
  // The block cache stays.
  expect(collectionsAfter(50, 200)).toBe(1);
  expect(collectionsAfter(50, 210)).toBe(1);
  expect(collectionsAfter(50, 260)).toBe(2);
});
