/** Tests reads and writes through each interface while the only owner of the key is down. */
import { writeFileSync } from "node:fs";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import type { Client, ReadOptions, RunningNode } from "../../src/index.ts";
import { kvctlInProcess } from "../cli/run-kvctl.ts";
import { startCluster } from "./cluster-fixture.ts";
import { send } from "./http/http-client.ts";
import { NodeFixture } from "./node-fixture.ts";

const fixture = new NodeFixture();
let node: RunningNode;
let client: Client;
/** Stored keys that the stopped node owns. Each test takes its own. */
const unreachable: string[] = [];
const reachable: string[] = [];

beforeAll(async () => {
  const [first, owner] = await startCluster(fixture, [{ n: 1 }, {}]);
  node = first;
  client = await fixture.connect(node);
  const keys = Array.from({ length: 300 }, (_, i) => `k${i}`);
  await client.setMany(keys.map((key) => [key, "100"]));
  await owner.close();
  for (const key of keys) ((await client.get(key)).degraded ? unreachable : reachable).push(key);
});
afterAll(() => fixture.close());

const calls: Record<string, (key: string) => Promise<unknown>> = {
  delete: (key) => client.delete(key),
  set: (key) => client.set(key, "new"),
  update: (key) => client.update(key, () => "new"),
  "session.set": (key) => client.session().set(key, "new"),
  deleteMany: async (key) => (await client.deleteMany([key]))[0],
  setMany: async (key) => (await client.setMany([[key, "new"]]))[0],
};

test.each(Object.keys(calls))("%s reports a degraded read, also when repeated", async (name) => {
  const key = unreachable.pop()!;
  expect(await calls[name]!(key)).toMatchObject({ acks: 1, degraded: true });
  expect(await calls[name]!(key)).toMatchObject({ acks: 1, degraded: true });
  expect(await calls[name]!(reachable.pop()!)).not.toHaveProperty("degraded");
});

const callsWithOptions: Record<string, (key: string, options: ReadOptions) => Promise<unknown>> = {
  get: (key, options) => client.get(key, options),
  getMany: (key, options) => client.getMany([key], options),
  getNumber: (key, options) => client.getNumber(key, options),
  has: (key, options) => client.has(key, options),
  ttl: (key, options) => client.ttl(key, options),
  expire: (key, options) => client.expire(key, 60_000, options),
  increment: (key, options) => client.increment(key, 1, options),
  modify: (key, options) => client.modify(key, () => "new", options),
  update: (key, options) => client.update(key, () => "new", options),
  set: (key, options) => client.set(key, "new", options),
  delete: (key, options) => client.delete(key, options),
  setMany: (key, options) => client.setMany([[key, "new"]], options),
  "an entry of setMany": (key, options) => client.setMany([[key, "new", options]]),
  deleteMany: (key, options) => client.deleteMany([key], options),
  "session.get": (key, options) => client.session().get(key, options),
  "session.expire": (key, options) => client.session().expire(key, 60_000, options),
};

test.each(Object.keys(callsWithOptions))("%s calls onDegraded once with the key", async (name) => {
  const keys = [unreachable.pop()!, reachable.pop()!];
  const reported: unknown[] = [];
  const onDegraded = (key: unknown) => reported.push(key);
  for (const key of keys) await callsWithOptions[name]!(key, { onDegraded });
  expect(reported).toEqual([keys[0]]);
});

test("a modify that writes nothing calls onDegraded", async () => {
  const onDegraded = vi.fn();
  expect(await client.modify(unreachable.pop()!, () => undefined, { onDegraded })).toBeUndefined();
  expect(onDegraded).toHaveBeenCalledOnce();
});

test("each combined increment calls its own onDegraded, and one that throws fails alone", async () => {
  const key = unreachable.pop()!;
  const refusal = new Error("refused");
  const callbacks = [
    vi.fn(),
    vi.fn(),
    vi.fn(() => {
      throw refusal;
    }),
    vi.fn(),
  ];
  const totals = await Promise.all(
    callbacks.map((onDegraded) => client.increment(key, 1, { onDegraded }).catch((error) => error)),
  );
  expect(totals).toEqual([1, 2, refusal, 4]);
  for (const callback of callbacks) expect(callback).toHaveBeenCalledOnce();
});

test("an onDegraded that is no function fails before any fault", async () => {
  await expect(client.has(reachable[0]!, { onDegraded: true })).rejects.toMatchObject({
    code: "INVALID_ARGUMENT",
    message: expect.stringContaining("onDegraded must be a function"),
  });
});

const json = { "content-type": "application/json" };

test.each([
  ["GET /v1/kv/KEY", undefined, 404, 200],
  ["GET /v1/kv/KEY?as=number", undefined, 404, 200],
  ["PUT /v1/kv/KEY", undefined, 204, 204],
  ["DELETE /v1/kv/KEY", undefined, 204, 204],
  ["POST /v1/kv/KEY", '{"increment": 1}', 200, 200],
  ["PUT /v1/ttl/KEY?ttlMs=60000", undefined, 404, 204],
])("%s reports a degraded read in a header", async (line, body, degradedStatus, usualStatus) => {
  const request = async (key = "") => {
    const { status, headers } = await send(node, line.replace("KEY", key), { body, headers: json });
    return [status, headers["everwrite-degraded"]];
  };
  expect(await request(unreachable.pop())).toEqual([degradedStatus, "true"]);
  expect(await request(reachable.pop())).toEqual([usualStatus, undefined]);
});

test.each(["get", "put", "delete"])("POST /v1/batch/%s marks each degraded key", async (verb) => {
  const keys = [unreachable.pop()!, reachable.pop()!];
  const entries = keys.map((key) => ({ key, valueBase64: "" }));
  const body = JSON.stringify(verb === "put" ? { entries } : { keys });
  const response = await send(node, `POST /v1/batch/${verb}`, { body, headers: json });
  expect(response.json.results.map(({ degraded }) => degraded)).toEqual([true, undefined]);
});

test.each([
  ["del", []],
  ["del", ["--r", "1"]],
  ["put", ["new"]],
  ["increment", []],
])("kvctl %s %j warns about a degraded read", async (command, rest) => {
  const run = (key = "") => kvctlInProcess(["-e", node.address, "--json", command, key, ...rest]);
  const degraded = await run(unreachable.pop());
  expect([degraded.code, JSON.parse(degraded.stdout).degraded]).toEqual([0, true]);
  expect(JSON.parse(degraded.stderr).warning.code).toBe("WRITE_DEGRADED");
  expect((await run(reachable.pop())).stderr).toBe("");
});

test.each([
  ["get KEY", "READ_DEGRADED"],
  ["get KEY --number", "READ_DEGRADED"],
  ["trace get KEY", "READ_DEGRADED"],
  ["trace put KEY new", "WRITE_DEGRADED"],
  ["import FILE", "WRITE_DEGRADED"],
])("kvctl %s warns with %s", async (line, code) => {
  const stderrFor = async (key = "") => {
    const file = fixture.path("entry.ndjson");
    writeFileSync(file, `${JSON.stringify({ key, value: "new" })}\n`);
    const args = line.split(" ").map((word) => ({ KEY: key, FILE: file })[word] ?? word);
    return (await kvctlInProcess(["-e", node.address, "--json", ...args])).stderr;
  };
  const [first = ""] = (await stderrFor(unreachable.pop())).split("\n");
  expect(JSON.parse(first).warning.code).toBe(code);
  expect(await stderrFor(reachable.pop())).toBe("");
});

test("a patch reports a degraded read through each interface", async () => {
  const [key, onDegraded] = [unreachable.pop()!, vi.fn()];
  expect(await client.patch(key, { a: null }, { onDegraded })).toMatchObject({ degraded: true });
  expect(onDegraded).toHaveBeenCalledExactlyOnceWith(key);
  const response = await send(node, `PATCH /v1/kv/${key}`, { body: '{"b": 1}', headers: json });
  expect([response.status, response.headers["everwrite-degraded"]]).toEqual([204, "true"]);
  const { stderr } = await kvctlInProcess(["-e", node.address, "--json", "patch", key, '{"c": 1}']);
  expect(JSON.parse(stderr).warning.code).toBe("WRITE_DEGRADED");
});

test("a strict delete fails instead", async () => {
  await expect(client.delete(unreachable.pop()!, { strict: true })).rejects.toMatchObject({
    code: "QUORUM_UNAVAILABLE",
    applied: "no",
  });
});
