/** What background work may take: less where ticks come late, whatever their pace. */
import { expect, test } from "vitest";
import { BackgroundBudget } from "../../src/core/background-budget.ts";

function shareAfter(ticks: readonly (readonly [now: number, everyMs: number])[]): number {
  const budget = new BackgroundBudget();
  for (const [now, everyMs] of ticks) budget.tick(now, everyMs);
  return budget.share();
}

test("is halved once by a stall, however many ticks that one delays", () => {
  expect(
    shareAfter([
      [0, 10],
      [10, 10],
      [400, 10],
    ]),
  ).toBe(0.5);
  expect(
    shareAfter([
      [0, 10],
      [400, 10],
      [440, 10],
      [480, 10],
    ]),
  ).toBe(0.5);
});

test("does not suffer from ticks that are seldom, nor from a change of their pace", () => {
  expect(
    shareAfter([
      [0, 10],
      [10, 50],
      [61, 50],
      [111, 10],
      [121, 10],
    ]),
  ).toBe(1);
  // Woken early, for there is work again.
  expect(
    shareAfter([
      [0, 50],
      [50, 50],
      [63, 10],
    ]),
  ).toBe(1);
});

test("comes back within seconds", () => {
  const calm = Array.from({ length: 300 }, (_, i) => [410 + 10 * i, 10] as const);
  expect(shareAfter([[0, 10], [400, 10], ...calm])).toBe(1);
});
