/** The HTTP API's routes, on a three-node cluster. */
import { randomBytes } from "node:crypto";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Client, RunningNode } from "../../../src/index.ts";
import { startCluster } from "../cluster-fixture.ts";
import { NodeFixture } from "../node-fixture.ts";
import { send } from "./http-client.ts";

const fixture = new NodeFixture();
let a: RunningNode;
let b: RunningNode;
let client: Client;

beforeAll(async () => {
  [a, b] = await startCluster(fixture);
  client = await fixture.connect(a);
});
afterAll(() => fixture.close());

test.each([0, 100, 1 << 20])(
  "a value of %i bytes is overwritten, read and deleted",
  async (size) => {
    const path = `/v1/kv/size${size}`;
    const body = randomBytes(size);
    await send(b, `PUT ${path}`, { body: "old" });
    const put = await send(a, `PUT ${path}?w=3`, {
      body,
      headers: { "transfer-encoding": "chunked" },
    });
    expect([put.status, put.headers["everwrite-acks"]]).toEqual([204, "3"]);
    expect((await send(b, `GET ${path}`)).bytes.equals(body)).toBe(true);
    expect((await send(b, `HEAD ${path}`)).headers).toMatchObject({
      "content-length": `${size}`,
      "content-type": "application/octet-stream",
      "x-content-type-options": "nosniff",
      "cache-control": "no-store",
      "content-security-policy": "sandbox",
      "cross-origin-resource-policy": "same-origin",
    });
    expect((await send(b, `DELETE ${path}`)).status).toBe(204);
    expect((await send(a, `GET ${path}`)).outcome).toBe("404 NOT_FOUND");
  },
);

test.each([
  ["a//b", "a//b"],
  ["a/../b", "a/../b"],
  ["a/", "a/"],
  ["a+b", "a+b"],
  ["%FF%00", "\xff\0"],
  ["x%2fy", "x/y"],
  ["%252F", "%2F"],
])("the path %s is decoded once and not normalized", async (path, key) => {
  await send(a, `PUT /v1/kv/${path}`, { body: path });
  expect((await client.get(Buffer.from(key, "latin1"), { valueEncoding: "utf8" })).value).toBe(
    path,
  );
});

test.each(["a//b", "..", "x/../y", "https://example.com/?q=%41#f", "\0é +,"])(
  "Everwrite-Key addresses the key %j",
  async (key) => {
    const headers = { "everwrite-key": encodeURIComponent(key) };
    const line = "/v1/kv/?bucket=a%2F%2Fb";
    await send(a, `PUT ${line}`, { headers, body: "v" });
    expect(await client.bucket("a//b").has(key)).toBe(true);
    expect((await send(b, `GET ${line}`, { headers })).text).toBe("v");
    await send(a, `DELETE ${line}`, { headers });
    expect(await client.bucket("a//b").has(key)).toBe(false);
  },
);

test("a read evaluates If-Match and If-None-Match", async () => {
  await client.set("present", "v");
  const statuses = (headers: Record<string, string>) =>
    Promise.all(
      ["GET /v1/kv/present", "HEAD /v1/kv/present", "GET /v1/status", "GET /v1/kv/absent"].map(
        async (line) => (await send(a, line, { headers })).status,
      ),
    );
  expect(await statuses({ "if-match": '"x"' })).toEqual([412, 412, 412, 404]);
  expect(await statuses({ "if-match": "*" })).toEqual([200, 200, 200, 404]);
  expect(await statuses({ "if-none-match": "*" })).toEqual([304, 304, 304, 404]);
  expect(await statuses({ "if-none-match": '"x"' })).toEqual([200, 200, 200, 404]);
  expect(await statuses({ "if-match": '"x"', "if-none-match": "*" })).toEqual([412, 412, 412, 404]);
});

test("writes with one context become siblings, and their context resolves them", async () => {
  const { context: headers } = await send(a, "GET /v1/kv/cart");
  expect(headers).toEqual({ "everwrite-context": "0" });
  await send(a, "PUT /v1/kv/cart", { body: "milk", headers });
  await send(b, "PUT /v1/kv/cart", { body: "eggs", headers });
  expect((await send(b, "DELETE /v1/kv/cart", { headers })).status).toBe(204);
  const read = await send(a, "GET /v1/kv/cart");
  expect([read.status, read.json.values.map(atob).sort()]).toEqual([300, ["eggs", "milk"]]);
  const resolved = { body: "both", headers: read.context };
  expect((await send(b, "PUT /v1/kv/other", resolved)).outcome).toBe("400 CONTEXT_WRONG_KEY");
  await send(b, "PUT /v1/kv/cart", resolved);
  expect((await send(a, "GET /v1/kv/cart")).text).toBe("both");
});

test("blind writes stop at the sibling limit", async () => {
  const put = (body: string) => send(a, "PUT /v1/kv/many?blind=true&w=3", { body });
  for (let i = 0; i < 64; i++) await put(`${i}`);
  const refused = await put("last");
  expect(refused.outcome).toBe("409 TOO_MANY_SIBLINGS");
  expect(refused.text).toMatch(/65 siblings[^;]*; send the Everwrite-Context[^;]*blind=true"/);
  await send(a, "PUT /v1/kv/many", { body: "only" });
  expect((await send(a, "GET /v1/kv/many")).text).toBe("only");
});

test("a bucket's resolver and TTL apply, and ttlMs overrides the TTL", async () => {
  await client.createBucket("sets", { resolver: "union", ttlMs: 1e6 });
  expect((await send(b, "GET /v1/buckets")).json).toEqual(
    await client.admin("bucket-list", { withData: true, withUsage: true }),
  );
  for (const body of ["[1]", "[2]"]) await send(a, "PUT /v1/kv/s?bucket=sets&blind=true", { body });
  expect(await send(b, "GET /v1/kv/s?bucket=sets")).toMatchObject({ status: 200, text: "[1,2]" });
  const ttl = () => client.bucket("sets").ttl("s");
  expect(await ttl()).toBeLessThan(2e6);
  await send(a, "PUT /v1/kv/s?bucket=sets&ttlMs=9000000");
  expect(await ttl()).toBeCloseTo(9e6, -6);
  await send(a, "PUT /v1/kv/s?bucket=sets&ttlMs=Infinity");
  expect(await ttl()).toBe(Number.POSITIVE_INFINITY);
});

test("a listing that alternates between nodes gives each key once, in key order", async () => {
  await client.setMany(Array.from({ length: 50 }, (_, i) => [`list é/+${i}`, ""] as const));
  const expected: string[] = [];
  for await (const key of client.keys({ prefix: "list ", keyEncoding: "utf8" }))
    expected.push(encodeURIComponent(key));
  const line = "GET /v1/kv?prefix=list+%C3&limit=7";
  let page = (await send(a, line)).json;
  expect((await send(a, `GET /v1/kv?cursor=${page.next}`)).outcome).toBe("400 INVALID_ARGUMENT");
  const keys = [...page.keys];
  for (let i = 0; page.next !== null; i++) {
    expect(page.keys.length).toBeLessThanOrEqual(7);
    page = (await send(i % 2 ? a : b, `${line}&cursor=${page.next}`)).json;
    keys.push(...page.keys);
  }
  expect([keys.length, keys]).toEqual([50, expected]);
});

const invalid = "400 INVALID_ARGUMENT";
test.each<[string, string, Record<string, string>?]>([
  ["PUT /v1/kv/", "400 KEY_EMPTY"],
  [`PUT /v1/kv/${"k".repeat(1025)}`, "400 KEY_TOO_LARGE"],
  ["PUT /v1/kv/bad%4", invalid],
  ["PUT /v1/kv/bad", invalid, { "everwrite-key": "bad" }],
  ["PUT /v1/kv/", invalid, { "everwrite-key": "bad%4" }],
  ["PUT /v1/kv/", invalid, { "everwrite-key": "bad, bad" }],
  ["PUT /v1/kv/", invalid, { "everwrite-key": "caf\xe9" }],
  ["PUT /v1/kv/", "400 KEY_EMPTY", { "everwrite-key": "" }],
  ["PUT /v1/kv/", "400 KEY_TOO_LARGE", { "everwrite-key": "%41".repeat(1025) }],
  ["PUT /v1/kv/bad?ttl=5", invalid],
  ["PUT /v1/kv/bad?w=1&w=2", invalid],
  ["PUT /v1/kv/bad?strict=yes", invalid],
  ["PUT /v1/kv/bad?bucket=%FF", invalid],
  ["PUT /v1/kv/bad?bucket=", invalid],
  ["PUT /v1/kv/bad?w=4", "400 QUORUM_INVALID"],
  ["PUT /v1/kv/bad?r=0x1", "400 QUORUM_INVALID"],
  ["PUT /v1/kv/bad?ttlMs=0", "400 TTL_INVALID"],
  ["PUT /v1/kv/bad?timeoutMs=1", "400 DEADLINE_INVALID"],
  ["PUT /v1/kv/bad", invalid, { "if-none-match": "*" }],
  ["DELETE /v1/kv/bad", invalid, { "if-match": '"1"' }],
  ["PUT /v1/kv/bad?blind=true", invalid, { "everwrite-context": "0" }],
  ["PUT /v1/kv/bad", "400 CONTEXT_INVALID", { "everwrite-context": "" }],
  ["PUT /v1/kv/bad", "400 CONTEXT_INVALID", { "everwrite-context": "AAAA" }],
  ["PUT /v1/kv/bad", "400 CONTEXT_TOO_LARGE", { "everwrite-context": "A".repeat(12_000) }],
  ["PUT /v1/kv/bad", "415 INVALID_ARGUMENT", { "content-encoding": "gzip" }],
  ["PUT /v1/kv/bad", invalid, { "transfer-encoding": "gzip, chunked" }],
  ["PUT /v1/kv/bad", "403 ORIGIN_REFUSED", { host: "localhost:1", origin: "http://localhost:2" }],
  ["OPTIONS /v1/kv/bad", "403 ORIGIN_REFUSED", { origin: "null" }],
  ["GET /v1/status", "403 ORIGIN_REFUSED", { "sec-fetch-site": "cross-site" }],
  ["PUT /v1/kv/bad", "421 HOST_REFUSED", { host: "127.0.0.1.example.com" }],
  ["OPTIONS /v1/kv/bad", "405 INVALID_ARGUMENT"],
  ["GET /v1/kv?limit=1001", "400 RANGE_INVALID"],
  ["GET /v1/kv?cursor=abc", invalid],
  ["GET /v2/kv", "404 ROUTE_UNKNOWN"],
])("invalid request %# is refused and writes nothing", async (line, outcome, headers) => {
  expect(await send(a, line, { headers }), line).toMatchObject({
    outcome,
    json: { applied: "no" },
    headers: { "content-type": "application/problem+json" },
  });
  expect(await client.has("bad")).toBe(false);
});

test.each(["localhost:80", "[::1]:7400"])("a same-origin request to %s is served", async (host) => {
  const headers = { host, origin: new URL(`http://${host}`).origin };
  expect((await send(a, "GET /v1/status", { headers })).json.nodes).toHaveLength(3);
});

test("a failed quorum is a 503, not a 404", async () => {
  const first = await fixture.start("first", { n: 2 });
  const second = await fixture.start("second", { join: [first.address] });
  await second.joined;
  await second.close();
  const read = () => send(first, "GET /v1/kv/absent?r=2&strict=true&timeoutMs=200");
  let response = await read();
  while (response.status === 504) response = await read();
  expect(response).toMatchObject({
    outcome: "503 QUORUM_UNAVAILABLE",
    headers: { "retry-after": "1" },
  });
  const write = await send(first, "PUT /v1/kv/absent?r=2&w=1&strict=true&timeoutMs=200");
  expect(write.json).toMatchObject({ applied: "no", detail: expect.stringContaining("lower r") });
});

test("the OpenAPI document lists the methods that a key allows", async () => {
  const { paths } = (await send(a, "GET /v1/openapi.json")).json;
  const { allow } = (await send(a, "OPTIONS /v1/kv/k")).headers;
  expect(allow).toBe("GET, HEAD, PUT, DELETE, POST, PATCH");
  expect(Object.keys(paths["/v1/kv/{key}"]).join(", ").toUpperCase()).toBe(allow);
});
