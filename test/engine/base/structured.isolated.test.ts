/** `valueEncoding: "structured"` under the fake clocks of a test runner. */
import { afterEach, expect, test, vi } from "vitest";
import { decodeStructured, encodeStructured } from "../../../native-free-engine/base/structured.ts";
import { useFakeTimers } from "../../support/fake-timers.ts";

afterEach(() => {
  vi.useRealTimers();
});

test.each([
  ["useFakeTimers", () => useFakeTimers()],
  ["setSystemTime", () => vi.setSystemTime(5)],
])("a Date is stored after %s", (_, fakeTime) => {
  const value = () => ({ at: new Date(1), days: new Set([new Date(2)]) });
  const text = encodeStructured(value());
  fakeTime();
  expect(encodeStructured(value())).toBe(text);
  expect(encodeStructured(decodeStructured(text))).toBe(text);
});
