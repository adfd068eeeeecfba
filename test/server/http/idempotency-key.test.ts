/** The header Idempotency-Key. */
import { randomUUID } from "node:crypto";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { RunningNode } from "../../../src/index.ts";
import { AuthFixture } from "../auth-fixture.ts";
import { send } from "./http-client.ts";

const fixture = new AuthFixture();
const admin = fixture.token("admin", "admin");
const reader = fixture.token("reader", "read");
const scoped = fixture.token("scoped", "write", { prefixes: ["c:a/"] });
let node: RunningNode;

function call(line: string, body?: unknown, key?: string | string[], more = {}) {
  const headers = {
    authorization: `Bearer ${admin}`,
    "content-type": "application/json",
    ...(key !== undefined && { "idempotency-key": key }),
    ...more,
  };
  return send(node, line, { headers, body: body === undefined ? body : JSON.stringify(body) });
}

/** The parts of a response that a replay must repeat. */
function contentOf({ status, text, headers }) {
  const { date: _date, "idempotent-replayed": _replayed, ...rest } = headers;
  return { status, text, headers: rest };
}

const increment = (name: string, key: string, more = {}) =>
  call(`POST /v1/kv/${name}?bucket=c`, { increment: 1 }, key, more);
const textOf = async (name: string) => (await call(`GET /v1/kv/${name}?bucket=c`)).text;

beforeAll(async () => {
  node = await fixture.start("node", { n: 1, tokenFile: fixture.writeTokens() });
  await call("PUT /v1/buckets/c", { consistent: true });
});
afterAll(() => fixture.close());

test.each([
  ["PUT /v1/kv/KEY?bucket=c", 7, {}, "204"],
  ["PUT /v1/kv/KEY?bucket=c&ttlMs=999999999999", 7, {}, "204"],
  ["PUT /v1/kv/KEY?bucket=c", 7, { "if-none-match": "*" }, "412 PRECONDITION_FAILED"],
  ["PUT /v1/kv/KEY?bucket=c", 7, { "everwrite-context": "0" }, "412 PRECONDITION_FAILED"],
  ["DELETE /v1/kv/KEY?bucket=c", undefined, {}, "204"],
  ["DELETE /v1/kv/KEY-absent?bucket=c", undefined, {}, "204"],
  ["POST /v1/kv/KEY?bucket=c", { increment: 2 }, {}, "200"],
  ["PATCH /v1/kv/KEY?bucket=c", { a: 1 }, {}, "409 WRONG_TYPE"],
  ["PATCH /v1/kv/KEY-absent?bucket=c", { a: 1 }, {}, "204"],
  ["PUT /v1/ttl/KEY?bucket=c&ttlMs=60000", undefined, {}, "204"],
  ["PUT /v1/ttl/KEY-absent?bucket=c&ttlMs=60000", undefined, {}, "404 NOT_FOUND"],
])(
  "%s with %j and %j answers as without the header, and applies once",
  async (line, body, headers, outcome) => {
    const [name, other, key] = [randomUUID(), randomUUID(), randomUUID()];
    for (const one of [name, other]) await call(`PUT /v1/kv/${one}?bucket=c`, 1);
    const plain = await call(line.replace("KEY", other), body, undefined, headers);
    const first = await call(line.replace("KEY", name), body, key, headers);
    expect(first.outcome).toBe(outcome);
    expect(first.text.replace(name, other)).toBe(plain.text);
    expect(Object.keys(first.headers)).toEqual(Object.keys(plain.headers));
    for (const header of ["everwrite-existed", "everwrite-acks"])
      expect(first.headers[header]).toBe(plain.headers[header]);
    expect(await textOf(name)).toBe((await textOf(other)).replace(other, name));
    for (const one of [name, `${name}-absent`]) await call(`PUT /v1/kv/${one}?bucket=c`, 50);
    const again = await call(line.replace("KEY", name), body, key, headers);
    expect(contentOf(again)).toEqual(contentOf(first));
    expect(again.headers["idempotent-replayed"]).toBe("true");
    expect([await textOf(name), await textOf(`${name}-absent`)]).toEqual(["50", "50"]);
  },
);

test("the ETag and the context of a write are conditions for the next", async () => {
  const line = "PUT /v1/kv/chain?bucket=c";
  const first = await call(line, 1, randomUUID());
  const second = await call(line, 2, randomUUID(), first.context);
  const third = await call(line, 3, randomUUID(), { "if-match": second.headers.etag });
  const deleted = await call(
    "DELETE /v1/kv/chain?bucket=c",
    undefined,
    randomUUID(),
    third.context,
  );
  const statuses = [second, third, deleted, await call(line, 4, randomUUID(), deleted.context)];
  expect(statuses.map(({ status }) => status)).toEqual([204, 204, 204, 204]);
  expect((await call(line, 5, randomUUID(), first.context)).status).toBe(412);
});

test("a false condition of a transaction stays false after it has become true", async () => {
  const operations = [
    { type: "increment", key: "sum" },
    { type: "check", key: "guard", ifAbsent: true },
  ];
  await call("PUT /v1/kv/guard?bucket=c", 1);
  const first = await call("POST /v1/atomic?bucket=c", { operations }, "false");
  expect(first).toMatchObject({ status: 412, json: { index: 1, applied: "no" } });
  await call("DELETE /v1/kv/guard?bucket=c");
  const again = await call("POST /v1/atomic?bucket=c", { operations }, "false");
  expect(contentOf(again)).toEqual(contentOf(first));
});

test("concurrent copies of a transaction of 100 keys apply once", async () => {
  const operations = Array.from({ length: 100 }, (_, i) => ({ type: "increment", key: `t${i}` }));
  const post = () => call("POST /v1/atomic?bucket=c", { operations }, "copies");
  const responses = await Promise.all(Array.from({ length: 8 }, post));
  expect(new Set(responses.map(({ text }) => text)).size).toBe(1);
  expect(responses.filter(({ headers }) => !headers["idempotent-replayed"])).toHaveLength(1);
  expect(await textOf("t99")).toBe("1");
});

test("concurrent writes of one key with different idempotency keys replay their own results", async () => {
  const all = () => Promise.all(Array.from({ length: 20 }, (_, i) => increment("hot", `hot ${i}`)));
  const first = await all();
  expect(new Set(first.map(({ json }) => json.value)).size).toBe(20);
  expect((await all()).map(contentOf)).toEqual(first.map(contentOf));
});

test("the replay of a large result reports that the transaction was applied", async () => {
  await call("PUT /v1/kv/large?bucket=c", "x".repeat(5_000));
  const operations = [
    { type: "get", key: "large" },
    { type: "increment", key: "beside" },
  ];
  expect((await call("POST /v1/atomic?bucket=c", { operations }, "large")).status).toBe(200);
  const again = await call("POST /v1/atomic?bucket=c", { operations }, "large");
  expect(again).toMatchObject({ outcome: "500 RESULT_TOO_LARGE", json: { applied: "yes" } });
  expect(await textOf("beside")).toBe("1");
});

test.each([
  ["POST /v1/kv/reused?bucket=c", { increment: 2 }, {}],
  ["POST /v1/kv/another?bucket=c", { increment: 1 }, {}],
  ["POST /v1/kv/reused?bucket=c&ttlMs=5", { increment: 1 }, {}],
  ["PUT /v1/kv/reused?bucket=c", { increment: 1 }, {}],
  ["POST /v1/kv/?bucket=c", { increment: 1 }, { "everwrite-key": "another" }],
])("a key that is reused for %s with %j is refused", async (line, body, headers) => {
  await increment("reused", "reused");
  const response = await call(line, body, "reused", headers);
  expect(response).toMatchObject({
    outcome: "422 IDEMPOTENCY_KEY_REUSED",
    json: { applied: "no" },
  });
  expect(await textOf("reused")).toBe("1");
});

test("a retry may change its timeout, the order of its parameters and the quoting of its key", async () => {
  await call("POST /v1/kv/retry?bucket=c&ttlMs=90000", { increment: 1 }, 'a "b"');
  const line = "POST /v1/kv/retry?timeoutMs=9000&ttlMs=90000&bucket=c";
  expect((await call(line, { increment: 1 }, '"a \\"b\\"";v=1')).json).toEqual({ value: 1 });
});

test("each token has its own keys, also within its prefixes", async () => {
  await increment("a/n", "shared");
  const asScoped = () => increment("a/n", "shared", { authorization: `Bearer ${scoped}` });
  expect([(await asScoped()).json, (await asScoped()).json]).toEqual([{ value: 2 }, { value: 2 }]);
});

test("a refused request does not use up its key", async () => {
  const line = "POST /v1/kv/refused?bucket=c";
  expect((await call(line, { increment: "1" }, "refused")).status).toBe(400);
  expect((await call(`${line}&w=2`, { increment: 1 }, "refused")).outcome).toBe(
    "400 QUORUM_INVALID",
  );
  expect((await increment("refused", "refused")).json).toEqual({ value: 1 });
});

test("a response is no key of its bucket, and ends with the bucket", async () => {
  const write = () => call("POST /v1/kv/n?bucket=dropped", { increment: 1 }, "dropped");
  for (const _ of [1, 2]) {
    await call("PUT /v1/buckets/dropped", { consistent: true });
    expect((await write()).headers["idempotent-replayed"]).toBeUndefined();
    expect((await call("GET /v1/kv?bucket=dropped")).json.keys).toEqual(["n"]);
    expect((await call("DELETE /v1/buckets/dropped")).json.deleted).toBe(1);
  }
});

test("a first delete in a Redis database is not repeated", async () => {
  const remove = () => call("DELETE /v1/kv/k?bucket=redis3", undefined, "redis");
  expect((await remove()).status).toBe(204);
  await call("PUT /v1/kv/k?bucket=redis3", 1);
  await remove();
  expect((await call("GET /v1/kv/k?bucket=redis3")).text).toBe("1");
});

test.each([
  ["GET /v1/kv?bucket=c", undefined],
  ["POST /v1/batch/get", { keys: ["a"] }],
  ["POST /v1/atomic?bucket=c", { operations: [{ type: "get", key: "a" }] }],
])("the read %s ignores the header", async (line, body) => {
  const read = () => call(line, body, "read", { authorization: `Bearer ${reader}` });
  for (const { status, headers } of [await read(), await read()])
    expect([status, headers["idempotent-replayed"]]).toEqual([200, undefined]);
});

test.each([
  ["PUT /v1/kv/k", 1, "k", "needs a consistent bucket"],
  ["POST /v1/batch/delete?bucket=c", { keys: ["a"] }, "k", "does not take"],
  ["DELETE /v1/kv?bucket=c&prefix=a", undefined, "k", "does not take"],
  ["PUT /v1/kv/k?bucket=c", 1, ["a", "b"], "is repeated"],
  ...["", '""', '"open', "é", "x".repeat(256)].map((key) => [
    "PUT /v1/kv/k?bucket=c",
    1,
    key,
    "1 to 255",
  ]),
])("%s with %j and the key %j is invalid", async (line, body, key, problem) => {
  const { outcome, json } = await call(line, body, key);
  expect([outcome, json.detail]).toEqual([
    "400 INVALID_ARGUMENT",
    expect.stringContaining(problem),
  ]);
});
