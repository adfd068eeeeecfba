import { expect, test } from "vitest";
import { kvctl } from "./run-kvctl.ts";

test("demo --cart: union resurrects a removed item and the OR-Set does not", async () => {
  const ran = await kvctl(["demo", "--cart", "--json"]);
  expect(ran.code, ran.stderr).toBe(0);
  expect(JSON.parse(ran.stdout)).toEqual({
    union: ["book", "lamp", "pen"],
    orSet: ["book", "lamp"],
  });
});
