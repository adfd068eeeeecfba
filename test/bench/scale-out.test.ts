import { expect, test } from "vitest";
import { parseScaleOutOptions } from "../../bench/cluster/scale-out/options.ts";
import { formatTable, layoutsOf, warmUpSecondsOf } from "../../bench/cluster/scale-out/suite.ts";

test("the control has as many nodes as its cluster", () => {
  const layouts = layoutsOf(parseScaleOutOptions(["--control"]));
  expect(layouts.map((one) => `${one.clusters}×${one.nodesPerCluster}`).join(" ")).toBe(
    "1×3 1×6 2×3 1×9 3×3",
  );
});

test("capacity follows the busiest node, and compares the same rounds without the warm-up", () => {
  const counts = { frames: 0.5, batches: 0.25, fsyncs: Number.NaN, totalUs: 300, eventLoopUs: 100 };
  const row = (label, times) => ({
    label,
    samples: times.map((busiestUs) => ({ ...counts, busiestUs })),
  });
  const table = formatTable("set", [
    row("three", [900, 400, 800, 600]),
    row("six", [700, 200, 200, 400]),
  ]);
  expect(table.replace(/ +/g, " ")).toContain(
    "six 0.500 0.250 - 300 200 100 700 5000 2.00 (1.50–4.00)",
  );
});

test.each([
  [["sets"], "unknown workload sets"],
  [["--nodes", "2"], "--nodes"],
  [["--nodes", "3,4", "--control"], "multiples of 3"],
])("refuses %j", (argv, message) => {
  expect(() => parseScaleOutOptions(argv)).toThrow(message);
});

test("every cluster is warmed up until tombstone GC runs, and a large one longer", () => {
  const options = parseScaleOutOptions([]);
  const totals = layoutsOf(options).map(
    (one) => warmUpSecondsOf(one, options) * one.nodesPerCluster * options.workloads.length,
  );
  expect(totals).toEqual([240, 240, 360]);
});
