/** Tests the arguments and the table of `bench scale`. */
import { expect, test } from "vitest";
import { parseScaleOptions } from "../../bench/cluster/scale/options.ts";
import { figureGroup, scaleTable } from "../../bench/cluster/scale/table.ts";
import { UsageError } from "../../bench/lib/arguments.ts";

test("sizes become ascending key counts, and rows keep their order of measurement", () => {
  expect(parseScaleOptions([])).toMatchObject({ keyCounts: [500_000, 5_000_000] });
  expect(parseScaleOptions([])?.rows).not.toContain("backup");
  expect(parseScaleOptions(["--rows", "all"])?.rows).toContain("backup");
  const argv = ["--sizes", "2,0.1,2", "--value", "100", "--rows", "rebuild,idle"];
  expect(parseScaleOptions(argv)).toMatchObject({
    keyCounts: [1_000_000, 20_000_000],
    rows: ["idle", "rebuild"],
  });
});

test.each(["--sizes=0", "--sizes=5GB", "--sizes=1,", "--sizes=1e6", "--rows=speed", "idle"])(
  "%s is a usage error",
  (argument) => expect(() => parseScaleOptions([argument])).toThrow(UsageError),
);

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
