/** Tests the number of rounds and the input data of `bench cpu`. */
import { gunzipSync } from "node:zlib";
import { expect, test } from "vitest";
import { needsRound, rowsOver } from "../../bench/cluster/cpu/limit.ts";
import { buildBackup } from "../../bench/cluster/cpu/restore.ts";
import { EntryOrder } from "../../bin/backup/entry-order.ts";
import { checksumBytes, signature } from "../../bin/backup/format.ts";

test.each([
  ["without a limit", undefined, [0.9, 1.3], 3],
  ["far below the limit", 1.1, [0.5], 5],
  ["far above the limit", 1.1, [2], 5],
  ["with one high round in three", 1.1, [1.3, 1, 1], 15],
  ["with one low round in three", 1.1, [1, 1.3, 1.3], 15],
  ["at the limit", 1.1, [0.9, 1.3], 28],
])("a row %s gets the rounds that decide it", (_, limit, cycle, count) => {
  const ratios = [];
  while (needsRound(ratios, { rounds: 3, limit })) ratios.push(cycle[ratios.length % cycle.length]);
  expect(ratios).toHaveLength(count);
});

test("a row is over the limit if its median is", () => {
  const rows = { low: [1, 1.1, 3], high: [0.1, 1.2, 1.2] };
  expect(rowsOver(new Map(Object.entries(rows)), 1.1)).toEqual(["high"]);
});

test("the backup of the restore workload is in an order in which kvctl writes its own", () => {
  const body = buildBackup("b", 100).subarray(signature.length, -checksumBytes);
  const lines = gunzipSync(body).toString().split("\n").slice(0, 100);
  const order = new EntryOrder();
  expect(lines.filter((line) => order.advance(JSON.parse(line)))).toHaveLength(100);
});
