/** Tests the arguments of `bench cpu`. */
import { expect, test } from "vitest";
import { parseCpuOptions } from "../../bench/cluster/cpu/suite.ts";

test("selects workloads, and warms up for twice the duration", () => {
  expect(parseCpuOptions(["set-64", "--baseline", "old", "--seconds", "3"])).toMatchObject({
    workloads: [{ name: "set-64", callers: 64 }],
    warmUpSeconds: 6,
  });
});

test.each([
  [[], "needs --baseline"],
  [["sets", "--baseline", "old"], "unknown workload sets"],
  [["--baseline", "old", "--nodes", "2"], "--nodes"],
])("refuses %j", (argv, message) => {
  expect(() => parseCpuOptions(argv)).toThrow(message);
});
