/** `npm run campaign -- scale-out` prints the counts of `bench scale-out` for simulated clusters. */
import { parseArgs } from "node:util";
import { type BurstOptions, countBursts } from "./counts.ts";

const { values } = parseArgs({
  options: {
    nodes: { type: "string", default: "3,9,30,100" },
    /** Any of joins, bootstrap and upgrade. */
    origins: { type: "string", default: "joins" },
    /** Keys in a burst, for each node. */
    callers: { type: "string", default: "170" },
  },
});

process.stdout.write("frames / batches / fsyncs per key\n");
for (const nodes of values.nodes.split(",").map(Number))
  for (const origin of values.origins.split(",") as BurstOptions["origin"][]) {
    const results = await countBursts({ nodes, origin, keysPerNode: Number(values.callers) });
    const cells = Object.entries(results).map(
      ([name, counts]) =>
        `${name} ${Object.values(counts)
          .map((count) => count.toFixed(3))
          .join(" / ")}`,
    );
    process.stdout.write(`${nodes} nodes, ${origin}: ${cells.join("; ")}\n`);
  }
