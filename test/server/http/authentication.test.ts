/** Tokens, certificates and key prefixes over HTTPS. */
import { once } from "node:events";
import { Agent } from "node:https";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { createAuthority, validFor } from "../../../bin/certificates/authority.ts";
import type { RunningNode } from "../../../src/index.ts";
import { ClientConnection } from "../../../src/server/connections/client-connection.ts";
import { AuthFixture } from "../auth-fixture.ts";
import { send } from "./http-client.ts";

const fixture = new AuthFixture();
const ca = fixture.authority.certificate;
const agent = new Agent({ keepAlive: true, maxSockets: 1 });
const writer = fixture.token("writer", "write");
const reader = fixture.token("reader", "read");
const carts = fixture.token("carts", "write", { prefixes: [":cart/"] });
const withToken = (token: string) => ({ ca, agent, headers: { authorization: `Bearer ${token}` } });
let node: RunningNode;

beforeAll(async () => {
  node = await fixture.start("node", {
    n: 1,
    ...(await fixture.tls()),
    tlsCa: fixture.tlsCa,
    tokenFile: fixture.writeTokens(),
  });
});
afterAll(() => fixture.close());

test("each request on a shared connection has its own permissions", async () => {
  expect((await send(node, "PUT /v1/kv/a", withToken(writer))).status).toBe(204);
  expect(await send(node, "GET /v1/kv/a", { ca, agent })).toMatchObject({
    outcome: "401 AUTH_REQUIRED",
    headers: { "www-authenticate": "Bearer" },
    isReused: true,
  });
  for (const [token, line, outcome] of [
    ["wrong", "GET /v1/kv/a", "401 AUTH_FAILED"],
    ["wrong", "GET /v1/openapi.json", "200"],
    [reader, "GET /v1/kv/a", "200"],
    [reader, "GET /v1/ring", "200"],
    [reader, "PUT /v1/kv/a", "403 FORBIDDEN"],
    [reader, "DELETE /v1/kv/a", "403 FORBIDDEN"],
    [carts, "DELETE /v1/kv/cart%2Fabsent", "204"],
    [carts, "GET /v1/kv/cart/../a", "404 NOT_FOUND"],
    [carts, "GET /v1/kv/a", "403 FORBIDDEN"],
    [carts, "PUT /v1/kv/cart/1?bucket=other", "403 FORBIDDEN"],
    [carts, "GET /v1/kv?prefix=car", "403 FORBIDDEN"],
  ] as const)
    expect(await send(node, line, withToken(token)), line).toMatchObject({
      outcome,
      isReused: true,
    });
});

test("a token lists created buckets and those in its scope, and a writer cannot drop one", async () => {
  const token = fixture.token("orders", "write", { prefixes: ["orders:"] });
  const adminToken = fixture.token("operator", "admin");
  node.reload();
  const admin = await node.client({ token: adminToken });
  await admin.admin("bucket-create", { name: "created" }).finally(() => admin.close());
  for (const name of ["created", "orders", "private"])
    await send(node, `PUT /v1/kv/a?bucket=${name}`, withToken(writer));
  const expected = { buckets: [{ name: "created" }, { name: "orders", hasData: true }] };
  const client = await node.client({ token });
  try {
    await expect(client.dropBucket("orders")).rejects.toMatchObject({ code: "FORBIDDEN" });
    expect(await client.admin("bucket-list", { withData: true, only: ["private"] })).toMatchObject(
      expected,
    );
  } finally {
    await client.close();
  }
  const { json } = await send(node, "GET /v1/buckets", withToken(token));
  expect(json).toMatchObject(expected);
  expect(json).not.toHaveProperty("buckets.0.hasData");
});

test("a prefix-limited token gets no counts or events beyond its whole buckets", async () => {
  const token = fixture.token("mixed", "read", { prefixes: ["whole:", "part:a", ":a"] });
  node.reload();
  for (const name of ["whole", "part"])
    await send(node, `PUT /v1/kv/a?bucket=${name}`, withToken(writer));
  const read = async (path: string, as: string) =>
    (await send(node, `GET ${path}`, withToken(as))).text;
  const { buckets, defaultBucket } = JSON.parse(await read("/v1/buckets", token));
  expect(buckets.filter((one: object) => "keys" in one)).toMatchObject([
    { name: "whole", keys: 1 },
  ]);
  expect(defaultBucket).toBeUndefined();
  for (const [path, text] of [
    ["/v1/status", '"usage"'],
    ["/v1/activity", "node 1 started"],
    ["/metrics", 'everwrite_bucket_keys{bucket="part"} 1'],
    ["/metrics", "everwrite_keys"],
  ] as const) {
    expect(await read(path, reader)).toContain(text);
    expect(await read(path, token)).not.toContain(text);
  }
  const client = await node.client({ token });
  const status = await client.admin("status", { withUsage: true }).finally(() => client.close());
  expect(status).not.toHaveProperty("usage");
});

test("a revoked token fails on its open connection", async () => {
  const options = withToken(fixture.token("temporary", "read"));
  node.reload();
  expect((await send(node, "GET /v1/buckets", options)).status).toBe(200);
  fixture.revoke("temporary");
  node.reload();
  expect((await send(node, "GET /v1/buckets", options)).outcome).toBe("401 AUTH_FAILED");
});

test("only a valid client certificate grants its role", async () => {
  const authority = await createAuthority(validFor(1));
  for (const [tls, outcome] of [
    [await fixture.clientTls("shop", "write"), "204"],
    [await fixture.clientTls("report", "read"), "403 FORBIDDEN"],
    [await fixture.clientTls("expired", "write", { days: 0 }), "401 AUTH_FAILED"],
    [await fixture.clientTls("foreign", "write", { authority }), "401 AUTH_FAILED"],
    [await fixture.nodeTls("peer"), "401 AUTH_FAILED"],
  ] as const)
    expect((await send(node, "PUT /v1/kv/b", tls)).outcome).toBe(outcome);
});

test("replacing the CA disconnects clients with its certificates", async () => {
  const rotating = await fixture.start("rotating", {
    n: 1,
    ...(await fixture.tls("rotating")),
    tlsCa: fixture.write("rotating-ca.crt", ca),
  });
  const options = {
    ...(await fixture.clientTls("shop", "read")),
    agent: new Agent({ keepAlive: true }),
  };
  const freed = once(options.agent, "free");
  expect((await send(rotating, "GET /v1/buckets", options)).status).toBe(200);
  const [socket] = await freed;
  const authority = await createAuthority(validFor(30));
  await fixture.tls("rotating", authority);
  fixture.write("rotating-ca.crt", authority.certificate);
  rotating.reload();
  await once(socket, "close");
  expect(
    (await send(rotating, "GET /v1/buckets", { ...options, ca: authority.certificate })).outcome,
  ).toBe("401 AUTH_FAILED");
});

test("scan positions reveal no key outside a token's prefix", async () => {
  const client = await fixture.connect(node, { token: writer, tls: { ca } });
  await client.putMany(Array.from({ length: 100 }, (_, i) => [`secret/${i}`, ""]));
  for (let i = 0; i < 20; i++) await client.put(`cart/${i}`, "");
  const listed: string[] = [];
  for (let cursor = ""; ;) {
    const { keys, next } = (
      await send(node, `GET /v1/kv?prefix=cart/&limit=1${cursor}`, withToken(carts))
    ).json;
    listed.push(...keys.map(decodeURIComponent));
    if (next === null) break;
    expect(Buffer.from(next, "base64url").toString()).not.toMatch(/secret\/|cart\//);
    cursor = `&cursor=${next}`;
  }
  expect(listed).toHaveLength(20);

  const respond = vi.spyOn(ClientConnection.prototype, "respond");
  const scoped = await fixture.connect(node, { token: carts, tls: { ca } });
  const scanned: string[] = [];
  for (let cursor: string | undefined; scanned.length < listed.length;) {
    const page = scoped.keys({ prefix: "cart/", keyEncoding: "utf8", limit: 3, cursor });
    for await (const key of page) scanned.push(key);
    cursor = page.cursor;
  }
  const positions = respond.mock.calls.flatMap(([, result]) =>
    result.kind === "page" && result.next ? [Buffer.from(result.next.bytes).toString()] : [],
  );
  respond.mockRestore();
  expect(scanned).toEqual(listed);
  expect(new Set(positions.map((key) => key.split("/")[0]))).toEqual(new Set(["cart"]));
});

test("a token cannot read or delete outside its prefix through ranges and batches", async () => {
  const options = withToken(carts);
  const outcomeOf = async (line: string) => (await send(node, line, options)).outcome;
  expect(await outcomeOf("GET /v1/kv?gte=cart/1&lte=cart/5")).toBe("200");
  for (const query of [
    "gte=cart/",
    "gt=car&lt=cart/5",
    "gte=cart/&lte=cart0",
    "prefix=cart/&bucket=b",
  ])
    expect(await outcomeOf(`GET /v1/kv?${query}`), query).toBe("403 FORBIDDEN");
  expect(await outcomeOf("DELETE /v1/kv?prefix=car")).toBe("403 FORBIDDEN");
  expect(await outcomeOf("PUT /v1/buckets/mine")).toBe("403 FORBIDDEN");
  const headers = { ...options.headers, "content-type": "application/json" };
  const body = JSON.stringify({ keys: ["cart/none", "secret/1"] });
  const { results } = (await send(node, "POST /v1/batch/get", { ...options, headers, body })).json;
  expect(results.map(({ status }) => status)).toEqual([404, 403]);
});

test("a writer may repeat the creation of a bucket, but not change or drop one", async () => {
  const token = fixture.token("owner", "admin");
  node.reload();
  await using admin = await node.client({ token });
  await admin.createBucket("names", { consistent: true });
  await admin.createBucket("cache", { resolver: "lww", ttlMs: 60_000 });
  // The token is as `token create --out` writes it.
  await using client = await node.client({ token: `${writer}\n` });
  await client.createBucket("names", { consistent: true });
  await client.createBucket("cache", { resolver: "lww" });
  for (const [name, properties] of [
    ["names", { consistent: false }],
    ["names", { consistent: true, ttlMs: 1 }],
    ["cache", { resolver: "lww", ttlMs: 1 }],
    ["cache", { consistent: true }],
    ["nmaes", { consistent: true }],
    ["nmaes", {}],
  ] as const)
    await expect(client.createBucket(name, properties)).rejects.toMatchObject({
      code: "FORBIDDEN",
    });
  await client.bucket("names", { consistent: true }).set("ada", "1");

  for (const [as, line, outcome, body] of [
    [writer, "PUT /v1/buckets/names", "200", '{"consistent": true}'],
    [writer, "PATCH /v1/buckets/names", "403 FORBIDDEN", '{"ttlMs": 1}'],
    [writer, "DELETE /v1/buckets/names", "403 FORBIDDEN"],
    [reader, "PUT /v1/ttl/ada?bucket=names&ttlMs=1", "403 FORBIDDEN"],
    [carts, "PUT /v1/ttl/ada?bucket=names&ttlMs=1", "403 FORBIDDEN"],
    [carts, "DELETE /v1/buckets/cache", "403 FORBIDDEN"],
    [writer, "PUT /v1/ttl/ada?bucket=names&ttlMs=Infinity", "204"],
    [token, "DELETE /v1/buckets/cache", "200"],
  ] as const) {
    const headers = { ...withToken(as).headers, "content-type": "application/json" };
    expect((await send(node, line, { ca, headers, body: body ?? "" })).outcome, line).toBe(outcome);
  }
});

test("a 404 in the default bucket names main, except to a token with prefixes", async () => {
  const adminToken = fixture.token("creator", "admin");
  node.reload();
  const detailOf = async (token: string, query = "") =>
    (await send(node, `GET /v1/kv/cart%2Fnone${query}`, withToken(token))).json.detail;
  expect(await detailOf(reader)).not.toContain("main");
  const admin = await node.client({ token: adminToken });
  fixture.defer(() => admin.close());
  await admin.createBucket("main", { consistent: true });
  expect(await detailOf(reader)).toContain("pass bucket=main");
  expect(await detailOf(reader, "?bucket=main")).not.toContain("main");
  expect(await detailOf(carts)).not.toContain("main");
});
