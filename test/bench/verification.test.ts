/** Tests that a workload fails if the engine returns wrong results. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { measureWorkload } from "../../bench/engine/row-runner.ts";
import type { BenchTarget } from "../../bench/engine/target.ts";
import { keyAt, ValuePool } from "../../bench/lib/keys.ts";
import { workloads } from "../../bench/lib/workloads.ts";

describe("result verification", () => {
  const n = 500;
  const values = new ValuePool(20);
  const readers = workloads.filter(
    ({ durability, operation, mix }) =>
      durability === "read" || (operation === "mix" && mix?.insert === 0),
  );
  const cases = readers.flatMap((workload) =>
    (workload.isSingleCaller ? [1] : [1, 128]).map((callers) => ({
      name: workload.name,
      callers,
      workload,
    })),
  );
  const run = async (target: BenchTarget, { callers, workload }: (typeof cases)[number]) => {
    const directory = mkdtempSync(join(tmpdir(), "everwrite-bench-test-"));
    onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
    const limits = { n, secondsMax: 10, seed: 3, directory, skipVerification: false };
    const all = { ...workload, share: 1 };
    return measureWorkload({ ...limits, target, workload: all, callers, values });
  };

  test.each(cases)("$name ×$callers reports a rate for a correct engine", async (row) => {
    const measured = await run(mapTarget({ n, values }), row);
    expect(measured?.rate).toBeGreaterThan(0);
    expect(measured?.cutShort).toBe(false);
  });

  test.each(cases.filter(({ workload }) => !workload.operation.startsWith("missing")))(
    "$name ×$callers fails if 20 percent of the keys are missing",
    async (row) => {
      await expect(run(mapTarget({ n, values, dropEvery: 5 }), row)).rejects.toThrow(/found/);
    },
  );
});

/** An in-memory engine with n entries. Omits indexes that are multiples of `dropEvery`. */
function mapTarget(options: { n: number; values: ValuePool; dropEvery?: number }): BenchTarget {
  const { n, values, dropEvery } = options;
  const entries = new Map<string, Buffer>();
  for (let i = 0; i < n; i++) {
    if (dropEvery === undefined || i % dropEvery !== 0)
      entries.set(keyAt(i).toString(), values.valueAt(i));
  }
  const get = (key: Buffer) => entries.get(key.toString());
  const put = async (key: Buffer, value: Buffer) => void entries.set(key.toString(), value);
  return {
    put,
    delete: async (key) => entries.delete(key.toString()),
    batch: async (all) => void (await Promise.all(all.map(({ key, value }) => put(key, value)))),
    get: async (key) => get(key),
    getSync: get,
    getMany: async (keys) => keys.map(get),
    scan: async ({ from, count = n }) => {
      if (from === undefined) return entries.size;
      // Stored keys are multiples of 10, so round up to the next one.
      return get(keyAt(Math.ceil(Number(from.toString()) / 10))) === undefined ? 0 : count;
    },
    close: async () => {},
  };
}
