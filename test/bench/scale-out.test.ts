import { expect, test } from "vitest";
import { parseScaleOutOptions } from "../../bench/cluster/scale-out/options.ts";
import { durationsOf, formatTable, layoutsOf } from "../../bench/cluster/scale-out/suite.ts";
import { nextSetIndex } from "../../bench/cluster/scale-out/workloads.ts";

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

test("clusters of every size are equally old in their first round", () => {
  const options = parseScaleOutOptions([]);
  const warmUps = (isFirst) =>
    layoutsOf(options).map((one) => durationsOf(one, options, isFirst)[0]);
  expect(warmUps(true)).toEqual([180, 180, 180]);
  expect(warmUps(false)).toEqual([18, 36, 54]);
});

test("sets overwrite a key equally often in clusters of every size", () => {
  const keyCount = (nodes) =>
    new Set(Array.from({ length: 500_000 }, () => nextSetIndex(nodes))).size;
  expect(keyCount(9) / keyCount(3)).toBeCloseTo(1, 1);
});
