/** Tests the arguments and the table of `bench scale`. */
import { expect, test } from "vitest";
import { keyCountsOf } from "../../bench/cluster/scale/suite.ts";
import { figureGroup, scaleTable } from "../../bench/cluster/scale/table.ts";
import { optionsOf } from "./run-bench.ts";

test("sizes become ascending key counts, and rows keep their order of measurement", () => {
  expect(keyCountsOf(optionsOf("scale"))).toEqual([500_000, 5_000_000]);
  expect(optionsOf("scale").rows).not.toContain("backup");
  expect(optionsOf("scale --rows all").rows).toContain("backup");
  const options = optionsOf("scale --sizes 2,0.1,2 --value 100 --rows rebuild,idle");
  expect(keyCountsOf(options)).toEqual([1_000_000, 20_000_000]);
  expect(options.rows).toEqual(["idle", "rebuild"]);
});

test("the table has a column per size, the goals, and a dash for a missing figure", () => {
  const figure = figureGroup("idle");
  const table = scaleTable([
    { title: "1 GB", figures: [figure("CPU", 0.25, "s", "< 1 s"), figure("read", 3, "MB")] },
    { title: "5 GB", figures: [figure("CPU", 0.5, "s", "< 1 s")] },
  ]);
  expect(table.trimEnd().split("\n")).toEqual([
    "               1 GB     5 GB   goal",
    "idle: CPU   0.250 s  0.500 s  < 1 s",
    "idle: read     3 MB        —",
  ]);
});
