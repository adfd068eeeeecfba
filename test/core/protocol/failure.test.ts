import { expect, test } from "vitest";
import { type Failed, failed, overloaded } from "../../../src/core/base/failure.ts";
import { fromWireFailure, wireDelayMs } from "../../../src/core/protocol/failure.ts";

const cases: [Failed, number][] = [
  [failed("CONFLICT", ""), 0],
  [failed("NOT_READY", ""), 0],
  [failed("DISK_FULL", ""), 0],
  [overloaded("", 1), 1],
  [overloaded("", 100), 100],
  [failed("NOT_READY", "", { retry: "repeat" }), 1],
  [failed("NOT_READY", "", { retry: "reroute" }), 2],
  [failed("DISK_FULL", "", { retry: "free-space" }), 100],
];

for (const [failure, delayMs] of cases) {
  const { retry, ...fields } = failure;
  test(`${failure.code} with a delay of ${delayMs} ms on the wire means "${retry}"`, () => {
    expect(wireDelayMs(failure)).toBe(delayMs);
    expect(fromWireFailure({ ...fields, retryAfterMs: delayMs })).toEqual(failure);
  });
}
