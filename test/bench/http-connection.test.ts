/** Tests the benchmarks' HTTP client. */
import { expect, test } from "vitest";
import { parseResponse } from "../../bench/servers/http-connection.ts";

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
