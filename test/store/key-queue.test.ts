/** Tests the per-key task queue of the store. */
import { expect, test } from "vitest";
import { noVersions } from "../../src/core/versions/versions.ts";
import { KeyQueue } from "../../src/store/key-queue.ts";

test("keys with the same token have separate queues", async () => {
  const reads: ((record: undefined) => void)[] = [];
  const order: number[] = [];
  const queue = new KeyQueue({
    fetch: () => new Promise((resolve) => reads.push(resolve)),
    decode: () => ({ versions: noVersions, digest: undefined, bytes: 0 }),
    reconcile: () => {},
  });
  const add = (id: number): void => {
    const key = { bucket: "", bytes: Uint8Array.of(id), high: 0, low: 0xffffffff };
    queue.add({ key, targets: [0], run: () => order.push(id), fail: () => {} });
  };
  add(1);
  add(2);
  reads[1]?.(undefined);
  await expect.poll(() => order).toEqual([2]);
  add(1);
  expect(reads).toHaveLength(2);
  reads[0]?.(undefined);
  await queue.idle();
  expect(order).toEqual([2, 1, 1]);
});

test("a read that fails at once fails only its task, and the next task reads again", async () => {
  const outcomes: string[] = [];
  let reads = 0;
  const queue = new KeyQueue({
    fetch: () => {
      if (++reads === 1) throw new Error("unreadable");
      return undefined;
    },
    decode: () => ({ versions: noVersions, digest: undefined, bytes: 0 }),
    reconcile: () => {},
  });
  const task = {
    key: { bucket: "", bytes: Uint8Array.of(1), high: 0, low: 0 },
    targets: [0],
    run: () => outcomes.push("ran"),
    fail: (error) => outcomes.push(error.message),
  };
  queue.add(task);
  queue.add(task);
  expect(outcomes).toEqual(["unreadable", "ran"]);
  await queue.idle();
});
