import { expect, test } from "vitest";
import { formatTable, layoutsOf, measure } from "../../bench/cluster/scale-out/suite.ts";
import { setIndexOf } from "../../bench/cluster/scale-out/workloads.ts";
import { optionsOf } from "./run-bench.ts";

test("the control has as many nodes as its cluster", () => {
  const layouts = layoutsOf(optionsOf("scale-out --control"));
  expect(layouts.map((one) => `${one.clusters}×${one.nodesPerCluster}`).join(" ")).toBe(
    "1×3 1×6 2×3 1×9 3×3",
  );
});

test("capacity follows the busiest node, and compares the same rounds without the warm-up", () => {
  const counts = { frames: 0.5, batches: 0.25, fsyncs: 0.1, totalUs: 300, eventLoopUs: 100 };
  const row = (label, times) => ({
    label,
    samples: times.map((busiestUs) => ({
      ...counts,
      busiestUs,
      nodeUs: [busiestUs],
      withBackgroundUs: [busiestUs],
    })),
  });
  const table = formatTable("set", [
    row("three", [900, 400, 800, 600]),
    row("six", [700, 200, 200, 400]),
  ]);
  expect(table.replace(/ +/g, " ")).toContain(
    "six 0.500 0.250 0.100 300 200 100 700 5000 2.00 (1.50–4.00)",
  );
});

test("work that the nodes do in different rounds lowers only the ratio by round", () => {
  const counts = { frames: 0, batches: 0, fsyncs: 0, totalUs: 0, eventLoopUs: 0 };
  const row = (...rounds) => ({
    label: "",
    samples: [[900, 1], ...rounds].map((nodeUs) => ({
      ...counts,
      nodeUs,
      withBackgroundUs: nodeUs.map((us) => us + 60),
      busiestUs: Math.max(...nodeUs),
    })),
  });
  const table = formatTable("set", [
    row([160, 160], [100, 100], [100, 100]),
    row([50, 50], [80, 50], [50, 80]),
  ]);
  expect(table).toMatch(/1\.25 \(1\.25–3\.20\) +2\.00 +1\.50\n/);
});

test("the clusters take turns, and reach their age in the warm-up", async () => {
  const options = optionsOf("scale-out --rounds 1 --seconds 1 --warm-up 1");
  const stepsOf = async (ageSeconds) => {
    const steps = [];
    const deployments = [3, 6].map((nodeCount) => ({
      nodeCount,
      load: () => steps.push(nodeCount),
      takeSample: () => ({ busiestUs: steps.push(".") }),
    }));
    await measure(deployments, { name: "set" }, { ...options, ageSeconds }, { step() {} });
    return steps.join("");
  };
  expect(await stepsOf(18)).toBe("3636363636363636..36363636..");
  expect(await stepsOf(0)).toBe("36363636..36363636..");
});

test("sets overwrite a key equally often in clusters of every size", () => {
  const keyCount = (nodes) =>
    new Set(Array.from({ length: 500_000 }, (_, i) => setIndexOf(nodes, i))).size;
  expect(keyCount(9) / keyCount(3)).toBeCloseTo(1, 1);
});
