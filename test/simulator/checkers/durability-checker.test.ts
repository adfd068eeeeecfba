import { expect, test } from "vitest";
import { lastingCopies } from "./durability-checker.ts";

test("an owner and its fallback node count as one lasting copy", () => {
  expect(lastingCopies([[3, 6, 4], [3], [3]])).toBe(2);
  expect(lastingCopies([[3, 6, 4], [3], [6]])).toBe(3);
});
