/** Tests that a read omits expired values, but returns a causal context that still covers them. */
import { expect, test } from "vitest";
import { toFoundResult } from "../../../src/core/requests/visible.ts";
import { coversDot, noVersions, type Versions } from "../../../src/core/versions/versions.ts";

const resolver = "siblings" as const;
const value = new TextEncoder().encode("milk");
const dot = { actor: "a".repeat(16), counter: 7 };
const options = { fastest: 1, degraded: false, trace: undefined, resolver };

/** A value after tombstone GC: it has a dot but no version vector. */
const afterGc: Versions = {
  ...noVersions,
  siblings: [{ dot, operation: undefined, time: 1, expiresAt: 100, value }],
};

test("a value is shown until it expires", () => {
  expect(toFoundResult(afterGc, { ...options, now: 99 }).values).toEqual([value]);
  expect(toFoundResult(afterGc, { ...options, now: 100 }).values).toEqual([]);
});

test("the read context covers a value before and after it expires", () => {
  for (const now of [99, 100]) {
    expect(coversDot(toFoundResult(afterGc, { ...options, now }).context, dot)).toBe(true);
  }
});
