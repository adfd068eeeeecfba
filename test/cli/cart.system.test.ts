import { expect, test } from "vitest";
import { kvctl } from "./run-kvctl.ts";

test("demo --cart: union resurrects a removed item and the OR-Set does not", async () => {
  const result = await kvctl(["demo", "--cart", "--json"]);
  expect(result.code, result.stderr).toBe(0);
  expect(JSON.parse(result.stdout)).toEqual({
    union: ["book", "lamp", "pen"],
    orSet: ["book", "lamp"],
  });
});
