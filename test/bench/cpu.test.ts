/** Tests the arguments and the input data of `bench cpu`. */
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { buildBackup } from "../../bench/cluster/cpu/restore.ts";
import { parseCpuOptions } from "../../bench/cluster/cpu/suite.ts";
import { checksumBytes, signature } from "../../bin/backup/format.ts";
import { TokenOrder } from "../../bin/backup/token-order.ts";

test("selects workloads, and warms up for twice the duration", () => {
  expect(parseCpuOptions(["set-64", "--baseline", "old", "--seconds", "3"])).toMatchObject({
    workloads: [{ name: "set-64", callers: 64 }],
    warmUpSeconds: 6,
  });
});

test.each([
  [[], true],
  [["restore"], true],
  [["getMany"], false],
])("with the workloads %j, measuresRestore is %s", (names, measuresRestore) => {
  expect(parseCpuOptions([...names, "--baseline", "old"])).toMatchObject({ measuresRestore });
});

test("the backup of the restore workload is in token order, as that of kvctl is", () => {
  const body = buildBackup("b", 100).subarray(signature.length, -checksumBytes);
  const lines = gunzipSync(body).toString().split("\n").slice(0, 100);
  const order = new TokenOrder();
  expect(lines.filter((line) => order.advance(JSON.parse(line)))).toHaveLength(100);
});

test.each([
  [[], "needs --baseline"],
  [["sets", "--baseline", "old"], "unknown workload sets"],
  [["--baseline", "old", "--nodes", "2"], "--nodes"],
])("refuses %j", (argv, message) => {
  expect(() => parseCpuOptions(argv)).toThrow(message);
});
