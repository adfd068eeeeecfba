/** `GET /v1/watch`, and the access rules of watches. */
import { createHash } from "node:crypto";
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import type { Client, RunningNode } from "../../../src/index.ts";
import { RequestService } from "../../../src/server/requests/request-service.ts";
import { eventsUntil } from "../../support/watch-events.ts";
import { AuthFixture } from "../auth-fixture.ts";
import { openEvents, send } from "./http-client.ts";

const fixture = new AuthFixture();
const admin = fixture.token("admin", "admin");
const carts = fixture.token("carts", "read", { prefixes: [":cart/", ":user/"] });
const revoked = fixture.token("revoked", "read");
const bearer = (token: string) => ({ authorization: `Bearer ${token}` });
const settings = () => ({ n: 1, tokenFile: fixture.writeTokens() });
let node: RunningNode;
let client: Client;

beforeAll(async () => {
  node = await fixture.start("node", settings());
  client = await node.client({ token: admin });
});
afterAll(async () => {
  await client.close();
  await fixture.close();
});

const open = (query: string, headers: object = {}, target = node) =>
  openEvents(target, `/v1/watch?${query}`, { ...bearer(admin), ...headers });

test("events have the fields of a batch get, and an ID from ready on", async () => {
  await client.set("a/é\n", "one\n\nevent: x");
  const next = await open("prefix=a/&valueEncoding=utf8");
  expect(await next()).toEqual({ event: "reset", type: "reset", id: "" });
  const put = { event: "put", key: "a%2F%C3%A9%0A", value: "one\n\nevent: x", status: 200, id: "" };
  expect(await next()).toMatchObject(put);
  expect(await next()).toMatchObject({ event: "ready", id: expect.stringMatching(/^[\w-]+$/) });
  await client.set("a/binary", Uint8Array.of(0xff));
  expect(await next()).toMatchObject({ event: "put", key: "a%2Fbinary", code: "VALUE_ENCODING" });
  await client.delete("a/binary");
  expect(await next()).toMatchObject({ event: "delete", key: "a%2Fbinary" });
});

test("Last-Event-ID overrides cursor, and the client accepts the same cursor", async () => {
  const first = await open("key=b&key=c&changesOnly=true");
  await first();
  const { id } = await first();
  await client.set("c", "1");
  const second = await open("key=c&key=b&cursor=outdated", { "last-event-id": id });
  expect(await second()).toMatchObject({ event: "put", key: "c", value: "MQ==" });
  const encodings = { keyEncoding: "utf8", valueEncoding: "json" } as const;
  await using watch = client.watch({ keys: ["b", "c"], cursor: id, ...encodings });
  expect(await eventsUntil(watch)).toEqual(["put c 1", "ready"]);
});

test.each([
  ["", admin, "400 INVALID_ARGUMENT"],
  ["key=a&prefix=a", admin, "400 INVALID_ARGUMENT"],
  ["key=", admin, "400 KEY_EMPTY"],
  ["key=a&cursor=abc", admin, "400 INVALID_ARGUMENT"],
  ["prefix=cart", carts, "403 FORBIDDEN"],
  ["prefix=cart/&bucket=other", carts, "403 FORBIDDEN"],
  ["key=cart/1&key=secret&changesOnly=true", carts, "403 FORBIDDEN"],
])("the query %j is refused", async (query, token, outcome) => {
  const response = await send(node, `GET /v1/watch?${query}`, { headers: bearer(token) });
  expect(response.outcome).toBe(outcome);
});

test("a token watches keys under several of its prefixes, and no others", async () => {
  const next = await open("key=cart/1&key=user/1", bearer(carts));
  expect(await next()).toMatchObject({ event: "reset" });
  await using limited = await node.client({ token: carts });
  await expect(limited.watch({ prefix: "" }).next()).rejects.toMatchObject({ code: "FORBIDDEN" });
});

test("streams of one prefix share a watcher, each with its own encoding and authorization", async () => {
  const streams = [await open("prefix=s/"), await open("prefix=s/&valueEncoding=utf8")];
  for (const next of streams) await next().then(next);
  const refused = await send(node, "GET /v1/watch?prefix=s/", { headers: bearer(carts) });
  expect(refused.outcome).toBe("403 FORBIDDEN");
  const metrics = async () => (await send(node, "GET /metrics", { headers: bearer(admin) })).text;
  await expect.poll(metrics).toContain("\neverwrite_watches 1\n");
  await client.set("s/1", "1");
  const events = await Promise.all(streams.map((next) => next()));
  expect(events.map(({ value }) => value)).toEqual(["MQ==", "1"]);
});

test("as=number gives totals beside a stream of stored values, and a code for other values", async () => {
  const streams = [await open("prefix=n/&as=number"), await open("prefix=n/&valueEncoding=utf8")];
  for (const next of streams) await next().then(next);
  const nextOfBoth = () => Promise.all(streams.map((next) => next()));
  await client.set("n/text", "a");
  expect(await nextOfBoth()).toMatchObject([{ status: 409, code: "WRONG_TYPE" }, { value: "a" }]);
  await client.increment("n/count", 3);
  expect(await nextOfBoth()).toMatchObject([{ value: 3 }, { value: expect.any(String) }]);
  await client.delete("n/count");
  expect(await streams[0]!()).toMatchObject({ event: "delete", key: "n%2Fcount" });
});

test("HEAD returns the headers and leaves no watch", async () => {
  const response = await send(node, "HEAD /v1/watch?prefix=", { headers: bearer(admin) });
  expect(response).toMatchObject({ status: 200, text: "" });
  const metrics = async () => (await send(node, "GET /metrics", { headers: bearer(admin) })).text;
  await expect.poll(metrics).toContain("\neverwrite_watches 0\n");
});

test("revoking a token ends its watches and its followers of logs", async () => {
  await client.createBucket("logs", { consistent: true });
  const follower = await openEvents(node, "/v1/log/r?bucket=logs", bearer(revoked));
  expect(await follower()).toMatchObject({ event: "ready" });
  const next = await open("prefix=r&changesOnly=true", bearer(revoked));
  const sharing = await open("prefix=r&changesOnly=true");
  await using other = await node.client({ token: revoked });
  const watch = other.watch({ prefix: "r" });
  await Promise.all([eventsUntil(watch), next().then(next)]);
  fixture.revoke("revoked");
  node.reload();
  await expect(eventsUntil(watch, "done")).rejects.toMatchObject({ code: "AUTH_FAILED" });
  expect(await next()).toMatchObject({ event: "error", code: "AUTH_FAILED" });
  expect(await next()).toBeUndefined();
  expect(await follower()).toMatchObject({ event: "error", code: "AUTH_FAILED" });
  await client.set("r", "1");
  expect(await sharing().then(sharing).then(sharing)).toMatchObject({ event: "put", key: "r" });
});

test("narrowing a token's prefixes ends a client's waiting watch", async () => {
  const token = fixture.token("narrowed", "read");
  node.reload();
  await using other = await node.client({ token });
  const watch = other.watch({ prefix: "narrowed/", keyEncoding: "utf8" });
  await eventsUntil(watch);
  fixture.revoke("narrowed");
  const sha256 = createHash("sha256").update(token).digest("hex");
  fixture.addTokenEntry({ name: "narrowed", sha256, role: "read", prefixes: [":other/"] });
  node.reload();
  await expect(watch.next()).rejects.toMatchObject({ code: "FORBIDDEN" });
});

test("a stop ends the stream, and its cursor continues after the restart", async () => {
  const stopping = await fixture.start("restarted", settings());
  const first = await open("prefix=", {}, stopping);
  await first();
  const { id } = await first();
  await stopping.close();
  expect(await first()).toBeUndefined();
  const restarted = await fixture.start("restarted", settings());
  await send(restarted, "PUT /v1/kv/later", { headers: bearer(admin), body: "1" });
  const second = await open("prefix=", { "last-event-id": id }, restarted);
  expect(await second()).toMatchObject({ event: "put", key: "later" });
});

test("a stopping node tells an EventSource to reconnect, and gives other requests a 503", async () => {
  const draining = vi.spyOn(RequestService.prototype, "isDraining", "get").mockReturnValue(true);
  onTestFinished(() => draining.mockRestore());
  const headers = { ...bearer(admin), accept: "text/event-stream" };
  expect(await send(node, "GET /v1/watch?key=a", { headers })).toMatchObject({
    status: 200,
    text: "retry: 1000\n: NOT_READY: the node is shutting down; use another node\n",
  });
  expect((await send(node, "GET /v1/watch?key=a", { headers: bearer(admin) })).status).toBe(503);
  expect((await send(node, "GET /v1/kv/a", { headers })).status).toBe(503);
});
