/** Tests that a key's operation IDs form a bounded set that is independent of merge order. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { recentOperationsMax, retriedOperationsMax } from "../../../src/core/base/limits.ts";
import {
  containsOperation,
  joinOperations,
  noOperations,
  type Operation,
} from "../../../src/core/versions/operations.ts";

const seed = 20251121;

const anyOperation: fc.Arbitrary<Operation> = fc.record({
  at: fc.nat({ max: 12 }),
  nonce: fc.nat({ max: 1 }),
  retried: fc.boolean(),
});
const anyOperations = fc
  .array(anyOperation, { maxLength: 14 })
  .map((operations) => joinOperations(noOperations, operations));

const at = (from: number, count: number, retried: boolean): Operation[] =>
  Array.from({ length: count }, (_, i) => ({ at: from + i, nonce: 1, retried }));

test("joinOperations is commutative, associative and idempotent", async () => {
  const property = fc.property(anyOperations, anyOperations, anyOperations, (a, b, c) => {
    expect(joinOperations(a, b)).toEqual(joinOperations(b, a));
    expect(joinOperations(joinOperations(a, b), c)).toEqual(
      joinOperations(a, joinOperations(b, c)),
    );
    expect(joinOperations(a, a)).toEqual(a);
  });
  await fc.assert(property, { seed, numRuns: 5000 });
});

test("the newest operation IDs are kept, without duplicates and newest first", () => {
  const found = joinOperations(noOperations, [...at(1, 100, false), ...at(30, 60, false)]);
  expect(found).toEqual(at(101 - recentOperationsMax, recentOperationsMax, false).reverse());
  expect(found).toHaveLength(recentOperationsMax);
});

test("retried operation IDs have a separate, higher limit", () => {
  const retried = at(1, 10, true);
  const found = joinOperations(retried.toReversed(), at(100, 50, false));
  expect(retried.every((operation) => containsOperation(found, operation))).toBe(true);
  expect(joinOperations(noOperations, at(1, 2 * retriedOperationsMax, true))).toHaveLength(
    retriedOperationsMax,
  );
});

test("an operation is marked as retried if either side marks it", () => {
  const [once = at(1, 1, false)[0]!] = at(5, 1, false);
  const again = { ...once, retried: true };
  expect(joinOperations([once], [again])).toEqual([again]);
  expect(joinOperations([again], [once])).toEqual([again]);
});
