/** Tests address parsing, and how remote addresses are grouped for rate limiting. */
import { expect, test } from "vitest";
import { parseEndpoints } from "../../src/client/connection/endpoints.ts";
import { restoreNode } from "../../src/index.ts";
import { checkConfig } from "../../src/server/config/config.ts";
import { rateLimitKey } from "../../src/transport/rate-limit-key.ts";

test.each([
  ["10.1.2.3", "10.1.2.3"],
  ["::ffff:10.1.2.3", "10.1.2.3"],
  ["::1", "0:0:0:0"],
  ["::", "0:0:0:0"],
  ["2001:db8:1:2:3:4:5:6", "2001:db8:1:2"],
  ["2001:DB8:1:2::6", "2001:db8:1:2"],
  ["2001:db8::6", "2001:db8:0:0"],
  ["2001:0db8:0001:0002::", "2001:db8:1:2"],
  ["fe80::1%eth0", "fe80:0:0:0"],
  ["", ""],
])("%s has the rate limit key %s", (address, network) => {
  expect(rateLimitKey(address)).toBe(network);
});

test.each(["7400", "0", "74007401", ":7400", "7400:7400", "7400.", "0x1ce8", "７４００"])(
  "%s is refused as an address because it has no host",
  async (text) => {
    expect(() => parseEndpoints(`localhost:7400, ${text}`)).toThrow("HOST:PORT");
    const restore = { checkpoint: "c", data: "d", whole: "w", addresses: new Map([[1, text]]) };
    await expect(restoreNode(restore)).rejects.toThrow("HOST:PORT");
    for (const setting of [{ listen: text }, { advertise: text }, { join: [text] }]) {
      await expect(checkConfig({ data: "d", ...setting })).rejects.toThrow("HOST:PORT");
    }
  },
);

test.each(["127.1:1", "0.0.0.0:1", "0.db.example:1", "7400a:1"])("%s is an endpoint", (text) => {
  expect(parseEndpoints(text)).toEqual([text]);
});
