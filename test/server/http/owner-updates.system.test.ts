/** Counters and conditional requests over HTTP, on a three-node cluster. */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { RunningNode } from "../../../src/index.ts";
import { startCluster } from "../cluster-fixture.ts";
import { NodeFixture } from "../node-fixture.ts";
import { send } from "./http-client.ts";

const fixture = new NodeFixture();
const nodes: RunningNode[] = [];
let sentCount = 0;

/** Sends each request to the next node, so that most are forwarded. */
function call(line: string, headers: Record<string, string> = {}, body = "") {
  return send(nodes[sentCount++ % nodes.length]!, line, { headers, body });
}

function callJson(line: string, body: object, headers: Record<string, string> = {}) {
  return call(line, { "content-type": "application/json", ...headers }, JSON.stringify(body));
}

async function metricSum(name: string): Promise<number> {
  const pages = await Promise.all(nodes.map((node) => send(node, "GET /metrics")));
  const lines = pages.flatMap(({ text }) => text.split("\n"));
  const samples = lines.filter((line) => line.startsWith(`everwrite_${name} `));
  return samples.reduce((sum, line) => sum + Number(line.split(" ")[1]), 0);
}

beforeAll(async () => {
  nodes.push(...(await startCluster(fixture)));
  const created = await callJson("PUT /v1/buckets/c", { consistent: true });
  expect(created.status).toBe(200);
});
afterAll(() => fixture.close());

describe.each(["ordinary", "c"])("a counter in the bucket %s", (bucket) => {
  const url = (key: string) => `/v1/kv/${key}?bucket=${bucket}`;

  test("returns each total once to concurrent callers", async () => {
    await call(`PUT ${url("hits")}`, {}, "30");
    const adds = Array.from({ length: 30 }, () =>
      callJson(`POST ${url("hits")}`, { increment: -2 }),
    );
    expect(new Set((await Promise.all(adds)).map(({ json }) => json.value)).size).toBe(30);
    expect((await call(`GET ${url("hits")}&as=number`)).json).toEqual({ value: -30 });
    await call(`DELETE ${url("hits")}`);
    expect((await call(`GET ${url("hits")}&as=number`)).outcome).toBe("404 NOT_FOUND");
  });

  test("is reset by a delete among concurrent increments", async () => {
    await callJson(`POST ${url("reset")}`, { increment: 1000 });
    const add = () => callJson(`POST ${url("reset")}`, { increment: 1 });
    await Promise.all([add(), add(), call(`DELETE ${url("reset")}`), add(), add()]);
    expect((await add()).json.value).toBeLessThanOrEqual(5);
  });

  test("takes initialTtlMs only when it is created, and ttlMs always", async () => {
    const ttlMs = async () => Number((await call(`GET ${url("ttl")}`)).headers["everwrite-ttl-ms"]);
    await callJson(`POST ${url("ttl")}`, { increment: 1, initialTtlMs: 600_000 });
    await callJson(`POST ${url("ttl")}`, { increment: 1, initialTtlMs: 9_000_000 });
    expect(await ttlMs()).toBeLessThanOrEqual(600_001);
    await callJson(`POST ${url("ttl")}&ttlMs=Infinity`, { increment: 1 });
    expect(await ttlMs()).toBe(Number.POSITIVE_INFINITY);
  });

  test("refuses other values and bad requests", async () => {
    await call(`PUT ${url("text")}`, {}, "five");
    expect((await call(`GET ${url("text")}&as=number`)).outcome).toBe("409 WRONG_TYPE");
    expect((await callJson(`POST ${url("text")}`, { increment: 1 })).outcome).toBe(
      "409 WRONG_TYPE",
    );
    const line = `POST ${url("refused")}`;
    for (const body of ["", '{"increment":1}'])
      expect((await call(line, {}, body)).status).toBe(415);
    for (const body of [{}, { increment: 0.5 }, { increment: "1" }, { increment: 2 ** 53 }])
      expect((await callJson(line, body)).status).toBe(400);
    for (const name of ["if-match", "if-none-match", "everwrite-context"])
      expect((await callJson(line, { increment: 1 }, { [name]: "*" })).status).toBe(400);
    expect((await call(`GET ${url("refused")}`)).status).toBe(404);
  });
});

describe("in a consistent bucket", () => {
  const url = (key: string) => `/v1/kv/${key}?bucket=c`;
  const refused = "412 PRECONDITION_FAILED";

  test.each([
    ["if-none-match", "*"],
    ["everwrite-context", "0"],
  ])("%s: %s lets one of many callers create a key", async (name, value) => {
    const before = await metricSum("conditions_refused_total");
    const puts = await Promise.all(
      Array.from({ length: 9 }, (_, i) => call(`PUT ${url(name)}`, { [name]: value }, `${i}`)),
    );
    expect(puts.map(({ outcome }) => outcome).sort()).toEqual(["204", ...Array(8).fill(refused)]);
    const winner = puts.findIndex(({ status }) => status === 204);
    const { text, headers } = await call(`GET ${url(name)}`);
    expect([text, headers.etag]).toEqual([`${winner}`, puts[winner]!.headers.etag]);
    expect(await metricSum("conditions_refused_total")).toBe(before + 8);
    expect(await metricSum("partitions_led")).toBeGreaterThan(0);
    expect(await metricSum("leader_changes_total")).toBeGreaterThan(0);
  });

  test("If-Match compares strong tags", async () => {
    const write = async (method: string, tags: string) =>
      (await call(`${method} ${url("cas")}`, { "if-match": tags })).outcome;
    expect(await write("PUT", "*")).toBe(refused);
    const etag = (await call(`PUT ${url("cas")}`)).headers.etag!;
    expect(etag).toMatch(/^"\w+"$/);
    for (const tags of [`W/${etag}`, '"a,b"', '""', '"\xff"'])
      expect(await write("PUT", tags)).toBe(refused);
    expect(await write("PUT", `"x" , W/"y",, ${etag},`)).toBe("204");
    expect(await write("DELETE", etag)).toBe(refused);
    expect(await write("DELETE", "*")).toBe("204");
    expect(await write("DELETE", "*")).toBe(refused);
  });

  test("a read evaluates its conditions against the version", async () => {
    const etag = (await call(`PUT ${url("read")}`, {}, "v")).headers.etag!;
    const read = (headers: Record<string, string>) => call(`GET ${url("read")}`, headers);
    expect(await read({ "if-none-match": `W/${etag}` })).toMatchObject({
      status: 304,
      headers: { etag },
    });
    expect((await read({ "if-none-match": '"x"', "if-match": etag })).text).toBe("v");
    expect((await read({ "if-match": `W/${etag}` })).outcome).toBe(refused);
  });

  test.each<[string, Record<string, string>]>([
    ["PUT", { "if-match": "unquoted" }],
    ["PUT", { "if-match": "" }],
    ["PUT", { "if-match": '"a" "b"' }],
    ["PUT", { "if-match": '"a", *' }],
    ["PUT", { "if-match": Array(1000).fill('"a"').join() }],
    ["PUT", { "if-none-match": '"a"' }],
    ["PUT", { "if-none-match": "*", "if-match": "*" }],
    ["PUT", { "if-none-match": "*", "everwrite-context": "0" }],
    ["DELETE", { "if-none-match": "*" }],
    ["GET", { "if-none-match": "unquoted" }],
  ])("%s refuses invalid conditions (%#)", async (method, headers) => {
    expect((await call(`${method} ${url("bad")}`, headers)).outcome).toBe("400 INVALID_ARGUMENT");
  });

  test("batches and listings carry versions and conditions", async () => {
    const batch = async (name: string, body: object, query = "") =>
      (await callJson(`POST /v1/batch/${name}?bucket=c${query}`, body)).json.results;
    const entry = { key: "batch", value: "" };
    const entries = [
      { ...entry, ifAbsent: true },
      { ...entry, ifAbsent: true },
      { ...entry, context: "0" },
    ];
    const puts = await batch("put", { entries });
    expect(puts).toMatchObject([{ status: 204 }, { status: 412, applied: "no" }, { status: 412 }]);
    const [{ version }] = await batch("put", { entries: [entry] }, "&blind=true");
    expect(version > puts[0].version).toBe(true);
    expect(await batch("get", { keys: ["batch"] })).toMatchObject([{ version }]);
    const listing = await call("GET /v1/kv?bucket=c&prefix=batch&details=true");
    expect(listing.json.keys).toMatchObject([{ version }]);
    const keys = [puts[0].version, version].map((ifVersion) => ({ key: "batch", ifVersion }));
    expect(await batch("delete", { keys })).toMatchObject([{ status: 412 }, { status: 204 }]);
  });
});

test("an ordinary bucket has no ETag, and refuses conditions with a remedy", async () => {
  expect((await call("PUT /v1/kv/plain")).headers.etag).toBeUndefined();
  const entries = [{ key: "plain", value: "", ifAbsent: true }];
  for (const { status, json } of [
    await call("PUT /v1/kv/plain", { "if-match": 'W/"x"' }),
    await callJson("POST /v1/batch/put", { entries }),
  ])
    expect([status, json.detail]).toEqual([400, expect.stringContaining("--consistent")]);
});

describe.each(["ordinary", "c"])("in the bucket %s", (bucket) => {
  const ttlOf = async (key: string) =>
    Number((await call(`GET /v1/kv/${key}?bucket=${bucket}`)).headers["everwrite-ttl-ms"]);

  test("a change of TTL keeps the value, and creates no key", async () => {
    const expire = (query: string) => call(`PUT /v1/ttl/session?bucket=${bucket}${query}`);
    expect((await expire("&ttlMs=600000")).outcome).toBe("404 NOT_FOUND");
    await call(`PUT /v1/kv/session?bucket=${bucket}&ttlMs=600000`, {}, "ada");
    expect((await expire("&ttlMs=9000000")).outcome).toBe("204");
    expect(await ttlOf("session")).toBeGreaterThan(600_001);
    expect((await expire("")).outcome).toBe("400 TTL_INVALID");
    await expire("&ttlMs=Infinity");
    expect(await ttlOf("session")).toBe(Infinity);
    expect((await call(`GET /v1/kv/session?bucket=${bucket}`)).text).toBe("ada");
  });

  test("a write accepts a TTL of over ten years, as a read can report", async () => {
    const ttlMs = 999_999_999_000;
    const query = `bucket=${bucket}&ttlMs=${ttlMs}`;
    const { context } = await call(`GET /v1/kv/far2?bucket=${bucket}`);
    await call(`PUT /v1/kv/far1?${query}`);
    await call(`PUT /v1/kv/far2?${query}`, context);
    await callJson(`POST /v1/kv/far3?${query}`, { increment: 1 });
    await callJson(`POST /v1/batch/put?bucket=${bucket}`, {
      entries: [{ key: "far4", value: "", ttlMs }],
    });
    for (const key of ["far1", "far2", "far3", "far4"])
      expect((await ttlOf(key)) / ttlMs, key).toBeCloseTo(1, 5);
  });

  test("a delete says whether the key existed", async () => {
    await call(`PUT /v1/kv/once?bucket=${bucket}`);
    await call(`PUT /v1/kv/twice?bucket=${bucket}`);
    const remove = async () =>
      (await call(`DELETE /v1/kv/once?bucket=${bucket}`)).headers["everwrite-existed"];
    expect([await remove(), await remove()]).toEqual(["true", "false"]);
    const { json } = await callJson(`POST /v1/batch/delete?bucket=${bucket}`, {
      keys: ["twice", "once"],
    });
    expect(json.results).toMatchObject([{ existed: true }, { existed: false }]);
  });

  test("listings and batches return totals with as=number", async () => {
    await callJson(`POST /v1/kv/n/a?bucket=${bucket}`, { increment: 5 });
    await call(`PUT /v1/kv/n/b?bucket=${bucket}`, {}, "text");
    const query = `bucket=${bucket}&as=number`;
    const expected = [{ value: 5 }, { code: "WRONG_TYPE" }];
    expect((await call(`GET /v1/kv?prefix=n/&${query}`)).json.keys).toMatchObject(expected);
    const { json } = await callJson(`POST /v1/batch/get?${query}`, { keys: ["n/a", "n/b", "n/c"] });
    expect(json).toMatchObject({ results: [...expected, { status: 404 }], failed: 1 });
  });
});

test.each([{ w: 1 }, { consistent: true }])(
  "a bucket with %j is changed and dropped",
  async (settings) => {
    const patch = () => callJson("PATCH /v1/buckets/a%2Fb", { ttlMs: 600_000 });
    expect((await patch()).outcome).toBe("404 BUCKET_UNKNOWN");
    await callJson("PUT /v1/buckets/a%2Fb", settings);
    expect((await patch()).json).toMatchObject({ name: "a/b", ttlMs: 600_000, ...settings });
    const mergePatch = { "content-type": "application/merge-patch+json" };
    expect((await call("PATCH /v1/buckets/a%2Fb", mergePatch, '{"ttlMs": 1e6}')).status).toBe(200);
    await call("PUT /v1/kv/k?bucket=a/b&w=3");
    expect((await call("DELETE /v1/buckets/a%2Fb")).json).toEqual({
      deleted: 1,
      existed: true,
      complete: true,
    });
    expect((await call("GET /v1/kv/k?bucket=a/b")).status).toBe(404);
    expect((await call("DELETE /v1/buckets/a%2Fb")).json).toMatchObject({ existed: false });
  },
);

test.each([
  ["DELETE /v1/buckets/", {}, "400 INVALID_ARGUMENT"],
  ["DELETE /v1/buckets/kept?prefix=a", {}, "400 INVALID_ARGUMENT"],
  ["DELETE /v1/buckets/kept", { origin: "http://example.com" }, "403 ORIGIN_REFUSED"],
  ["PATCH /v1/buckets/kept", { "sec-fetch-site": "cross-site" }, "403 ORIGIN_REFUSED"],
  ["PUT /v1/ttl/k?ttlMs=1", { host: "example.com" }, "421 HOST_REFUSED"],
  ["PUT /v1/ttl/k?ttlMs=1", { "if-match": "*" }, "400 INVALID_ARGUMENT"],
])("%s with %j is refused", async (line, headers, outcome) => {
  const urls = ["/v1/kv/k", "/v1/kv/k?bucket=kept"];
  for (const url of urls) await call(`PUT ${url}`);
  expect((await call(line, headers)).outcome).toBe(outcome);
  for (const url of urls) expect((await call(`GET ${url}`)).status).toBe(200);
});

describe("a conditional write to an unused Redis database", () => {
  const ifAbsent = { "if-none-match": "*" };

  test("creates the bucket, and one of several callers wins", async () => {
    const puts = await Promise.all(nodes.map(() => call("PUT /v1/kv/k?bucket=redis1", ifAbsent)));
    expect(puts.map(({ status }) => status).sort()).toEqual([204, 412, 412]);
  });

  test("creates the bucket from a batch", async () => {
    const entry = { key: "k", value: "v", ifAbsent: true };
    const line = "POST /v1/batch/put?bucket=redis2&valueEncoding=utf8";
    const { json } = await callJson(line, { entries: [entry, entry] });
    expect(json.results).toMatchObject([{ status: 204 }, { status: 412 }]);
  });

  test("is refused if the bucket was created as an ordinary one", async () => {
    await callJson("PUT /v1/buckets/redis3", {});
    const put = await call("PUT /v1/kv/k?bucket=redis3", ifAbsent);
    expect(put.outcome).toBe("400 INVALID_ARGUMENT");
    expect((await call("GET /v1/kv/k?bucket=redis3")).status).toBe(404);
  });
});
