/** Tests when a serving process runs a garbage collection of its own. */
import { constants, PerformanceObserver } from "node:perf_hooks";
import { expect, onTestFinished, test, vi } from "vitest";
import { createCollector, startMarking } from "../../bin/cli/server-heap.ts";

test("an idle process collects once after its memory has grown, and a busy one never", () => {
  const state = { cpuMs: 0, mebibytes: 20, collections: 0 };
  const check = createCollector({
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

test("a busy process starts marking every 80 s, and an idle one never", () => {
  let [seconds, cpuMs] = [0, 0];
  const startedAt = [];
  const check = createCollector({
    cpuMs: () => cpuMs,
    heldBytes: () => 0,
    collect: expect.unreachable,
    startMarking: () => startedAt.push(seconds),
  });
  for (seconds = 5; seconds <= 500; seconds += 5) {
    cpuMs += seconds > 200 && seconds < 400 ? 50 : 1_000;
    check();
  }
  expect(startedAt).toEqual([80, 160, 400, 480]);
});

test("startMarking causes major collections", async () => {
  let count = 0;
  const observer = new PerformanceObserver((list) => {
    for (const { detail } of list.getEntries())
      if (detail.kind === constants.NODE_PERFORMANCE_GC_MAJOR) count += 1;
  });
  observer.observe({ entryTypes: ["gc"] });
  onTestFinished(() => observer.disconnect());
  // The memory reducer alone can cause up to three.
  const markAndCount = () => {
    startMarking();
    return count;
  };
  await expect.poll(markAndCount, { interval: 200 }).toBeGreaterThan(5);
});

test("startMarking ignores a failed allocation", () => {
  const allocate = vi.spyOn(Buffer, "allocUnsafeSlow").mockImplementationOnce(() => {
    throw new RangeError("Array buffer allocation failed");
  });
  onTestFinished(() => allocate.mockRestore());
  expect(startMarking).not.toThrow();
  expect(allocate).toHaveBeenCalledOnce();
});
