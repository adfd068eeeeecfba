/** HTTP framing, connection limits and shutdown, on a real node. */
import { once } from "node:events";
import { Agent } from "node:http";
import type { Socket } from "node:net";
import { text as readText } from "node:stream/consumers";
import { finished } from "node:stream/promises";
import { connect as connectTls } from "node:tls";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { RunningNode } from "../../../src/index.ts";
import { AuthFixture } from "../auth-fixture.ts";
import { NodeFixture } from "../node-fixture.ts";
import { requestHead, send, sendRaw } from "./http-client.ts";

const fixture = new NodeFixture();
const chunked = "Transfer-Encoding: chunked";
const expectContinue = "Expect: 100-continue";
const putBad = (...headers: string[]) => requestHead("PUT /v1/kv/bad", ...headers);
let node: RunningNode;
let impatient: RunningNode;
const secure = new AuthFixture();
const tlsOptions = { ca: secure.authority.certificate, host: "127.0.0.1" };
/** Opened first, so that their timeouts elapse while the other tests run. */
let stalled: ReturnType<typeof sendRaw>;
let stalledTlsClosed: Promise<unknown>;
let unused: ReturnType<typeof sendRaw>;
let early: Record<"plain" | "beforeHandshake" | "afterHandshake", Socket>;

beforeAll(async () => {
  node = await fixture.start("node", { n: 1 });
  impatient = await fixture.start("impatient", { n: 1, httpIdleTimeoutMs: 1_000 });
  unused = sendRaw(impatient, "");
  const plain = await fixture.start("stalled", { n: 1 });
  const tls = await secure.start("tls", { n: 1, ...(await secure.tls()) });
  const openTls = async () => {
    const socket = connectTls({ ...tlsOptions, socket: sendRaw(tls, "").socket });
    await once(socket, "secureConnect");
    return socket;
  };
  early = {
    plain: sendRaw(plain, "").socket,
    beforeHandshake: sendRaw(tls, "").socket,
    afterHandshake: await openTls(),
  };
  stalled = sendRaw(plain, "GET /v1/kv/a HTTP/1.1\r\nHo");
  const stalledTls = await openTls();
  stalledTls.write("GET");
  // The byte 0x16 starts a TLS handshake.
  stalledTlsClosed = Promise.all([finished(stalledTls.resume()), sendRaw(tls, "\x16").closed]);
});
afterAll(() => Promise.all([fixture.close(), secure.close()]));

test.each([
  ["no request line", 400, "hello\r\n\r\n"],
  ["no Host", 400, "PUT /v1/kv/bad HTTP/1.1\r\n\r\n"],
  ["two Hosts", 400, putBad("HOST: localhost")],
  ["a truncated body", 400, `${putBad("Content-Length: 9")}abc`],
  ["no final chunk", 400, `${putBad(chunked)}3\r\nabc\r\n`],
  ["a malformed chunk", 400, `${putBad(chunked)}3\r\nabc\r\nzz\r\n`],
  ["two lengths", 400, `${putBad(chunked, "Content-Length: 5")}0\r\n\r\n`],
  ["oversized headers", 431, putBad(`Padding: ${"x".repeat(33 << 10)}`)],
  ["an oversized length", 413, putBad("Content-Length: 1048577", expectContinue)],
  ["an oversized chunk", 413, `${putBad(chunked)}100001\r\n${"x".repeat(0x100001)}\r\n0\r\n\r\n`],
])("a request with %s gets %i and writes nothing", async (_name, status, text) => {
  const raw = sendRaw(node, text);
  raw.socket.end();
  expect(await raw.closed).toMatch(new RegExp(`^HTTP/1.1 ${status} .*"applied":"no"}\n$`, "s"));
  expect((await send(node, "GET /v1/kv/bad")).status).toBe(404);
});

test("a client that uploads an oversized value receives the error", async () => {
  const { outcome } = await send(node, "PUT /v1/kv/bad", { body: Buffer.alloc(8 << 20) });
  expect(outcome).toBe("413 VALUE_TOO_LARGE");
});

test("an h2c upgrade offer is ignored, and the connection stays usable", async () => {
  const h2c = ["Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABk"];
  const raw = sendRaw(node, `${requestHead("PUT /v1/kv/h2c", ...h2c, "Content-Length: 5")}hello`);
  await raw.waitFor("204 No Content");
  raw.socket.end(requestHead("GET /v1/kv/h2c", ...h2c));
  expect(await raw.closed).toMatch(/200 OK.*hello$/s);
});

test("pipelined requests run in order", async () => {
  const put = requestHead("PUT /v1/kv/pipe", "Content-Length: 1");
  const raw = sendRaw(node, `${put}1${put}2${requestHead("GET /v1/kv/pipe", "Connection: close")}`);
  expect(await raw.closed).toMatch(/204 No.*204 No.*200 OK.*\n2$/s);
});

test("400 keep-alive connections from one address stay open", async () => {
  const agents = Array.from({ length: 400 }, () => new Agent({ keepAlive: true }));
  const round = (method: string) =>
    Promise.all(
      agents.map((agent, i) => send(node, `${method} /v1/kv/k${i}?timeoutMs=60000`, { agent })),
    );
  await round("PUT");
  const reads = await round("GET");
  expect(reads.filter(({ status, isReused }) => status === 200 && isReused)).toHaveLength(400);
  for (const agent of agents) agent.destroy();
});

test("stalled uploads are shed at the memory limit, and other writes succeed", async () => {
  const part = Buffer.alloc((1 << 20) - 1);
  const uploads = Array.from({ length: 66 }, () =>
    sendRaw(node, putBad("Content-Length: 1048576", expectContinue)),
  );
  await Promise.all(uploads.map((raw) => raw.waitFor("100 Continue")));
  for (const { socket } of uploads) socket.write(part);
  expect(await Promise.any(uploads.map((raw) => raw.waitFor("OVERLOADED")))).toContain(" 503 ");
  expect((await send(node, "PUT /v1/kv/good", { body: part })).status).toBe(204);
  for (const { socket } of uploads) socket.destroy();
});

test("shutdown refuses new requests and completes an upload in progress", async () => {
  const stopping = await fixture.start("stopping", { n: 1 });
  const idle = sendRaw(stopping, requestHead("GET /v1/kv/last"));
  await idle.waitFor("NOT_FOUND");
  const upload = sendRaw(
    stopping,
    requestHead("PUT /v1/kv/last", "Content-Length: 4", expectContinue),
  );
  await upload.waitFor("100 Continue");
  const stopped = stopping.close();
  idle.socket.write(requestHead("DELETE /v1/kv/last"));
  expect(await idle.closed).toMatch(/503 Service.*NOT_READY/s);
  upload.socket.write("kept");
  expect(await upload.closed).toMatch(/204 No Content.*Connection: close/s);
  await stopped;
  expect((await send(await fixture.start("stopping", { n: 1 }), "GET /v1/kv/last")).text).toBe(
    "kept",
  );
});

test("incomplete headers time out with a 408", async () => {
  expect(await stalled.closed).toMatch(/^HTTP\/1.1 408 .*too slowly/s);
});

test("connections opened in advance outlast the timeouts of later, stalled ones", async () => {
  await Promise.all([stalled.closed, stalledTlsClosed]);
  const { plain, beforeHandshake, afterHandshake } = early;
  for (const socket of [
    plain,
    afterHandshake,
    connectTls({ ...tlsOptions, socket: beforeHandshake }),
  ]) {
    socket.write(requestHead("GET /livez", "Connection: close"));
    expect(await readText(socket)).toMatch(/^HTTP\/1.1 200 /);
  }
});

test("httpIdleTimeoutMs closes idle and unused connections without a response", async () => {
  const idle = sendRaw(impatient, requestHead("DELETE /v1/kv/a"));
  expect(await idle.closed).toMatch(/^HTTP\/1.1 204 .*Keep-Alive: timeout=1\r\n\r\n$/s);
  expect(await unused.closed).toBe("");
});
