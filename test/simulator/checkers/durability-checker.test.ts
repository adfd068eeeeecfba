import { expect, test } from "vitest";
import type { StoreOutcome } from "../../../src/core/events.ts";
import type { TestWork } from "../../core/harness/single-writes.ts";
import { keyFrom } from "../harness/workload.ts";
import { DurabilityChecker, lastingCopies } from "./durability-checker.ts";

test("an owner and its fallback node count as one lasting copy", () => {
  expect(lastingCopies([[3, 6, 4], [3], [3]])).toBe(2);
  expect(lastingCopies([[3, 6, 4], [3], [6]])).toBe(3);
});

test("an attempt of a retried write is lost with the disk that held its only copy", () => {
  const checker = new DurabilityChecker(1, () => 3);
  const key = keyFrom("cart");
  const store = (node: number, value: string) => {
    const dot = { actor: `${node}`, counter: 1 };
    const versions = { vector: [], dots: [], siblings: [{ dot, value: Buffer.from(value) }] };
    const work = { kind: "write", key, targets: [] } as TestWork;
    checker.onStoreResult(node, work, { kind: "written", versions } as StoreOutcome);
    checker.onStoreResult(node, work, { kind: "durable" });
    return dot;
  };
  const firstAttempt = store(1, "retried");
  store(2, "retried");
  store(3, "sent once");
  expect(checker.lostAttemptsOf(key, "retried")).toEqual([]);
  checker.onDiskLost(1);
  checker.onDiskLost(3);
  expect(checker.lostAttemptsOf(key, "retried")).toEqual([firstAttempt]);
  expect(checker.lostAttemptsOf(key, "sent once")).toEqual([]);
});
