/** Tests the parsing of URL and object endpoints. No connection is opened. */
import { expect, test } from "vitest";
import { parseEndpoints, withUrlOptions } from "../../../src/client/connection/endpoints.ts";

test.each([
  ["everwrite://a,b:2/", ["a:7400", "b:2"], {}],
  ["everwrites://t%2F1@[::1]:1", ["[::1]:1"], { tls: true, token: "t/1" }],
  ["ws://user:t@a:1, HTTP://b", ["a:1", "b:80"], { token: "t" }],
  [new URL("https://a:443"), ["a:443"], { tls: true }],
  [[{ host: "::1", port: 1 }, { host: "a" }], ["[::1]:1", "a:7400"], {}],
])("parses %j", (input, addresses, options) => {
  expect(parseEndpoints(input)).toEqual(addresses);
  expect(withUrlOptions(input, {})).toEqual(options);
});

test("explicit options take precedence over the URL", () => {
  const options = { token: "explicit", tls: { servername: "b" } };
  expect(withUrlOptions("everwrites://t@a", options)).toEqual(options);
});

test.each([
  "redis://secret@a",
  "secret@a:1",
  "ws://user:secret",
  "ws://secret%@a",
  "ws://a?token=secret",
  "ws://secret@a/0",
  "ws://secret@a,wss://b",
  "ws://secret@a,ws://other@b",
])("rejects %s without quoting the token", (input) => {
  const message = expect.not.stringContaining("secret");
  expect(() => withUrlOptions(input, {})).toThrow(
    expect.objectContaining({ code: "INVALID_ARGUMENT", message }),
  );
});
