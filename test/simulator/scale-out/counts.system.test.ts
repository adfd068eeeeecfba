import { expect, test } from "vitest";
import { countBursts } from "./counts.ts";

test("nine nodes that grew by joins send under a third of the batches of a scattered ring", async () => {
  const joined = await countBursts({ nodes: 9, origin: "joins", keysPerNode: 40 });
  const scattered = await countBursts({ nodes: 9, origin: "upgrade", keysPerNode: 40 });
  for (const name of ["get", "set", "putMany"])
    expect(joined[name].batches, name).toBeLessThan(scattered[name].batches / 3);
});
