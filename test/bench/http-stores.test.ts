/** Tests the benchmark's HTTP client and its Everwrite adapter. */
import { expect, test } from "vitest";
import { parseResponse } from "../../bench/cluster/http-connection.ts";
import { getStore } from "../../bench/cluster/stores/all.ts";
import { startNode } from "../../src/index.ts";
import { scratch } from "../cli/run-kvctl.ts";

test.each([
  ["204 No Content\r\n\r\n", ""],
  ["200 OK\r\nContent-Length: 3\r\n\r\nabc", "abc"],
  ["200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n2\r\n\r\n\r\n0\r\n\r\n", "a\r\n"],
  ["200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\nName: trailer\r\n\r\n", "a"],
])("the response %j is complete only at its last byte", (text, body) => {
  const bytes = Buffer.from(`HTTP/1.1 ${text}`);
  for (const end of bytes.keys()) expect(parseResponse(bytes.subarray(0, end))).toBeUndefined();
  expect(parseResponse(bytes)?.body.toString()).toBe(body);
});

test("everwrite-http overwrites without siblings, and rejects an error status", async () => {
  await using node = await startNode({ data: scratch(), listen: "127.0.0.1:0", partitions: 8 });
  const options = { endpoints: [node.address], keys: ["a key"], callers: 1 };
  const client = await getStore("everwrite-http").connect(options);
  const operation = { index: 0, caller: 0 };
  await expect(client.read(operation, 1)).rejects.toThrow("404");
  for (const bytes of [10, 100_000]) await client.write(operation, Buffer.alloc(bytes, 0xff));
  expect(client.valueLength(await client.read(operation, 1))).toBe(100_000);
  await client.close();
});
