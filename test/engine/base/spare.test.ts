/** Tests the reuse of buffers between jobs. */
import { expect, test } from "vitest";
import { Spare } from "../../../native-free-engine/base/spare.ts";

test("a kept buffer goes to the next job, and to no concurrent one", () => {
  const spare = new Spare(() => new Uint8Array(8));
  const first = spare.take();
  expect(spare.take()).not.toBe(first);
  spare.keep(first);
  expect(spare.take()).toBe(first);
  expect(spare.take()).not.toBe(first);
});
