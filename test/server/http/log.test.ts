/** `/v1/log/{key}`: appends, pages and followers. */
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { ClusterError } from "../../../src/errors.ts";
import type { Bucket, Client, RunningNode } from "../../../src/index.ts";
import { Operations } from "../../../src/server/requests/operations.ts";
import { isLongRun } from "../../support/test-size.ts";
import { AuthFixture } from "../auth-fixture.ts";
import { openEvents, send } from "./http-client.ts";

const fixture = new AuthFixture();
const admin = fixture.token("admin", "admin");
const reader = fixture.token("reader", "read");
const scoped = fixture.token("scoped", "write", { prefixes: ["c:mine", "c:other/"] });
const bearer = (token: string) => ({ authorization: `Bearer ${token}` });
const entryKey = (log: string, number: number) => `${log}/${`${number}`.padStart(16, "0")}`;
let node: RunningNode;
let client: Client;
let bucket: Bucket;

beforeAll(async () => {
  node = await fixture.start("node", { n: 1, tokenFile: fixture.writeTokens() });
  client = await node.client({ token: admin });
  await client.createBucket("c", { consistent: true });
  bucket = client.bucket("c");
});
afterAll(async () => {
  await client.close();
  await fixture.close();
});

function append(log: string, body: string, query = "", headers = {}) {
  const all = { ...bearer(admin), "content-type": "application/json", ...headers };
  return send(node, `POST /v1/log/${log}?bucket=c${query}`, { headers: all, body });
}
const read = (log: string, query = "", headers = {}) =>
  send(node, `GET /v1/log/${log}?bucket=c${query}`, { headers: { ...bearer(admin), ...headers } });
const follow = (log: string, query = "", headers = {}) =>
  openEvents(node, `/v1/log/${log}?bucket=c${query}`, { ...bearer(admin), ...headers });
const fill = (log: string, count: number, value = "0") =>
  Promise.all(Array.from({ length: count }, () => bucket.append(log, value)));
const asEvents = { accept: "text/event-stream" };

async function pagesOf(log: string, query: string, bound: string) {
  const pages: number[][] = [];
  for (let next: number | null | undefined; next !== null;) {
    const { json } = await read(log, next === undefined ? query : `${query}&${bound}=${next}`);
    pages.push(json.entries.map(({ number }) => number));
    next = json.next;
  }
  return pages;
}

test("values are JSON by default, and keep every digit", async () => {
  const value = '{"id": 12345678901234567890, "2": 1.10, "1": null}';
  expect((await append("a/b", value)).json).toEqual({ number: 1 });
  expect((await append("a/b", '"/w=="', "&valueEncoding=base64")).json).toEqual({ number: 2 });
  expect((await read("a/b", "&limit=1")).text).toContain(
    `{"entries":[{"number":1,"value":${value}}],"next":1,"last":2,`,
  );
  const { outcome, json } = await read("a/b");
  expect([outcome, json.detail]).toEqual([
    "400 VALUE_ENCODING",
    expect.stringContaining(entryKey("a/b", 2)),
  ]);
  expect((await read("a/b", "&after=1&valueEncoding=base64")).json.entries).toEqual([
    { number: 2, value: "/w==" },
  ]);
});

test("an append takes an expiry, and applies once with an Idempotency-Key", async () => {
  const expiresAt = Date.now() + 600_000;
  const once = () => append("once", "1", `&expiresAt=${expiresAt}`, { "idempotency-key": "k" });
  expect((await once()).json).toEqual({ number: 1 });
  expect(await once()).toMatchObject({
    json: { number: 1 },
    headers: { "idempotent-replayed": "true" },
  });
  await append("once", "2", "&ttlMs=600000");
  const found = await bucket.getMany([entryKey("once", 1), entryKey("once", 2)]);
  expect(found.map(({ expiries }) => expiries[0] >= expiresAt && expiries[0] < Infinity)).toEqual([
    true,
    true,
  ]);
});

test("pages skip missing entries and other keys, in both directions", async () => {
  await fill("pages", 7);
  await bucket.delete(entryKey("pages", 3));
  for (const name of ["a", "b", "c"]) await bucket.set(`${entryKey("pages", 4)}/${name}`, "x");
  expect(await pagesOf("pages", "&limit=2", "after")).toEqual([
    [1, 2],
    [4, 5],
    [6, 7],
  ]);
  expect(await pagesOf("pages", "&limit=3&reverse=true&after=1", "before")).toEqual([
    [7, 6, 5],
    [4, 2],
  ]);
  expect(await pagesOf("pages", "&limit=1&before=3", "after")).toEqual([[1], [2]]);
  expect((await read("unused")).json).toEqual({ entries: [], next: null, last: 0, logId: null });
});

test.runIf(isLongRun)(
  "a page ends at 4 MiB, and a follower gets large entries in order",
  async () => {
    await fill("large", 6, `"${"x".repeat((1 << 20) - 2)}"`);
    expect(await pagesOf("large", "", "after")).toEqual([
      [1, 2, 3, 4],
      [5, 6],
    ]);
    const next = await follow("large");
    for (let number = 1; number <= 6; number++) expect((await next()).number).toBe(number);
  },
);

test("invalid requests are refused, and append nothing", async () => {
  await bucket.set("text", "x");
  const outcomes = [
    [append("bad", ""), "400 INVALID_ARGUMENT"],
    [append("bad", "{a: 1}"), "400 INVALID_ARGUMENT"],
    [append("bad", "1", "&valueEncoding=utf8"), "400 INVALID_ARGUMENT"],
    [append("bad", "1", "", { "content-type": "text/plain" }), "415 INVALID_ARGUMENT"],
    [append("bad", "1", "&ttlMs=1&expiresAt=Infinity"), "400 INVALID_ARGUMENT"],
    [append("bad", "1", "x"), "400 INVALID_ARGUMENT"],
    [append("x".repeat(1008), "1"), "400 KEY_TOO_LARGE"],
    [append("text", "1"), "409 WRONG_TYPE"],
    [read("text"), "409 WRONG_TYPE"],
    [read("bad", "x"), "400 INVALID_ARGUMENT"],
    [read("bad", "x", asEvents), "400 INVALID_ARGUMENT"],
    [read("bad", "&after=1"), "400 RANGE_INVALID"],
    [read("bad", "&after=-1"), "400 RANGE_INVALID"],
    [read("bad", "&after=1", asEvents), "400 RANGE_INVALID"],
    [read("bad", "", { ...asEvents, "last-event-id": "x" }), "400 RANGE_INVALID"],
    [read("bad", "&reverse=true", asEvents), "400 INVALID_ARGUMENT"],
  ] as const;
  const responses = await Promise.all(outcomes.map(([response]) => response));
  expect(responses.map(({ outcome }) => outcome)).toEqual(outcomes.map(([, outcome]) => outcome));
  expect(responses.filter(({ json }) => "index" in json)).toEqual([]);
  expect((await read("bad")).json.last).toBe(0);
});

test("an append needs the write role, and every call a scope that covers the head", async () => {
  const statuses = async (token: string, log: string) => [
    (await append(log, "1", "", bearer(token))).status,
    (await read(log, "", bearer(token))).status,
  ];
  expect(await statuses(reader, "mine")).toEqual([403, 200]);
  expect(await statuses(scoped, "mine")).toEqual([200, 200]);
  expect(await statuses(scoped, "other")).toEqual([403, 403]);
  expect((await read("other", "", { ...asEvents, ...bearer(scoped) })).status).toBe(403);
  expect(await (await follow("mine", "", bearer(scoped)))()).toMatchObject({ number: 1 });
});

test("a page shows the entries above a lowered head, and an append continues after them", async () => {
  await fill("lowered", 3);
  await bucket.set("lowered", "1");
  expect(await pagesOf("lowered", "&limit=2", "after")).toEqual([[1, 2], [3]]);
  expect((await append("lowered", "0")).json).toEqual({ number: 4 });
});

test("a follower resumes after Last-Event-ID, and fails when the head falls", async () => {
  await fill("live", 2);
  const next = await follow("live", "&after=0", { "last-event-id": "1" });
  expect(await next()).toEqual({ event: "entry", id: "2", number: 2, value: 0 });
  expect(await next()).toEqual({ event: "ready", id: "2" });
  await append("live", '{\r\n"a":\n"\\n"}');
  expect(await next()).toEqual({ event: "entry", id: "3", number: 3, value: { a: "\n" } });
  await bucket.set("live", "1");
  expect(await next()).toMatchObject({ event: "error", code: "RANGE_INVALID" });
  expect(await next()).toBeUndefined();
});

test("a follower gets the entries before one that is not JSON, and then its key", async () => {
  await fill("mixed", 1);
  await fill("mixed", 1, "text");
  const next = await follow("mixed");
  expect(await next()).toMatchObject({ number: 1 });
  expect(await next()).toMatchObject({
    event: "error",
    detail: expect.stringContaining(entryKey("mixed", 2)),
  });
});

test("a follower reports an outage, and continues after it", async () => {
  await fill("outage", 1);
  const scans = vi.spyOn(Operations.prototype, "listPages");
  onTestFinished(() => scans.mockRestore());
  scans.mockImplementationOnce(() => {
    throw new ClusterError("QUORUM_UNAVAILABLE", "too few owners");
  });
  const next = await follow("outage");
  expect([await next(), await next(), await next()]).toMatchObject([
    { event: "stale", code: "QUORUM_UNAVAILABLE", id: "0" },
    { number: 1 },
    { event: "ready" },
  ]);
});

test("followers see each entry of concurrent appends once, and share their scans", async () => {
  const followers = await Promise.all(Array.from({ length: 20 }, () => follow("busy")));
  for (const next of followers) expect(await next()).toMatchObject({ event: "ready" });
  const scans = vi.spyOn(Operations.prototype, "listPages");
  onTestFinished(() => scans.mockRestore());
  await fill("busy", 1);
  for (const next of followers) expect((await next()).number).toBe(1);
  expect(scans.mock.calls.length).toBeLessThan(followers.length);
  const filled = fill("busy", 250);
  for (const next of followers) {
    const numbers = [];
    while (numbers.length < 250) numbers.push((await next()).number);
    expect(numbers).toEqual(numbers.map((_, i) => i + 2));
  }
  await filled;
});

test("the error for an undecodable entry has the earlier entries, and a cursor after it", async () => {
  for (const value of ["1", "{", "3"]) await bucket.append("damaged", value);
  const problem = {
    code: "VALUE_ENCODING",
    key: encodeURIComponent(entryKey("damaged", 2)),
    cursor: "2",
  };
  const [first, last] = [1, 3].map((number) => ({ number, value: number }));
  expect((await read("damaged")).json).toMatchObject({ ...problem, status: 400, entries: [first] });
  expect((await read("damaged", "&after=2")).json.entries).toEqual([last]);
  expect((await read("damaged", "&reverse=true")).json).toMatchObject({
    ...problem,
    entries: [last],
  });
  const next = await follow("damaged");
  expect([await next(), await next()]).toMatchObject([first, { event: "error", ...problem }]);
});

const remove = (log: string, query: string, token = admin) =>
  send(node, `DELETE /v1/log/${log}?bucket=c${query}`, { headers: bearer(token) });

test("DELETE trims a log with upTo, and deletes it with all=true", async () => {
  await fill("mine-old", 5);
  await bucket.append("mine-old/#general", "1");
  expect((await remove("mine-old", "&upTo=2", scoped)).json).toEqual({ deleted: 2 });
  expect(await pagesOf("mine-old", "", "after")).toEqual([[3, 4, 5]]);
  expect((await remove("mine-old", "&all=true", scoped)).json).toEqual({ deleted: 3 });
  expect(await bucket.count({ prefix: "mine-old" })).toBe(2);
});

test("a refused DELETE deletes nothing", async () => {
  await fill("other", 2);
  const refusals = [
    ["", admin, "INVALID_ARGUMENT"],
    ["&all=false", admin, "INVALID_ARGUMENT"],
    ["&all=true&upTo=1", admin, "INVALID_ARGUMENT"],
    ["&upTo=", admin, "RANGE_INVALID"],
    ["&upTo=-1", admin, "RANGE_INVALID"],
    ["&upTo=1000", admin, "RANGE_INVALID"],
    ["&upTo=1", reader, "FORBIDDEN"],
    ["&upTo=1", scoped, "FORBIDDEN"],
    ["&all=true", scoped, "FORBIDDEN"],
  ] as const;
  for (const [query, token, code] of refusals)
    expect((await remove("other", query, token)).json, query).toMatchObject({
      code,
      applied: "no",
    });
  expect(await bucket.has(entryKey("other", 1))).toBe(true);
});

test("onGap=error returns the entries before a gap, and then fails", async () => {
  await fill("gaps", 4);
  await bucket.delete(entryKey("gaps", 3));
  expect((await read("gaps", "&onGap=error")).json).toMatchObject({ entries: [{}, {}], next: 2 });
  const failure = { code: "RANGE_INVALID", detail: expect.stringContaining("entry 3") };
  expect((await read("gaps", "&onGap=error&after=2")).json).toMatchObject(failure);
  const { text } = await read("gaps", "&onGap=error", asEvents);
  expect(text.match(/^event: .*/gm)).toEqual(["event: entry", "event: entry", "event: error"]);
  expect((await read("gaps", "&onGap=fail")).json.code).toBe("INVALID_ARGUMENT");
});

test.each([
  ["listing", "with"],
  ["listing", "without"],
  ["deletes", "with"],
])("a trim spares a log that replaces its own before its %s, %s a log ID", async (step, id) => {
  const log = `replaced-${step}-${id}`;
  await fill(log, 3);
  if (id === "without") await bucket.set(log, "3");
  let replaced: Promise<unknown> | undefined;
  const replace = () => {
    replaced ??= bucket.deleteLog(log).then(() => fill(log, 4));
    return replaced;
  };
  const { listPages, write } = Operations.prototype;
  const spy =
    step === "listing"
      ? vi.spyOn(Operations.prototype, "listPages").mockImplementation(async function* (...args) {
          if (!args[0].reverse) await replace();
          yield* listPages.apply(this, args);
        })
      : vi.spyOn(Operations.prototype, "write").mockImplementation(async function (...args) {
          await replace();
          return write.apply(this, args);
        });
  const { json } = await remove(log, "&upTo=2").finally(() => spy.mockRestore());
  expect(json).toMatchObject({ code: "RANGE_INVALID", applied: "no" });
  expect(await pagesOf(log, "", "after")).toEqual([[1, 2, 3, 4]]);
});

test("a delete of a log ends under continuous appends, and keeps their entries", async () => {
  await fill("growing", 3);
  const { write } = Operations.prototype;
  using _ = vi.spyOn(Operations.prototype, "write").mockImplementation(async function (...args) {
    await fill("growing", 1);
    return write.apply(this, args);
  });
  expect((await remove("growing", "&all=true")).json).toEqual({ deleted: 3 });
  expect(await pagesOf("growing", "", "after")).toEqual([[4, 5, 6, 7]]);
});

test("a follower fails when a head without an ID is written again", async () => {
  await fill("imported", 1);
  await bucket.set("imported", "1");
  const next = await follow("imported");
  expect([await next(), await next()]).toMatchObject([{ number: 1 }, { event: "ready" }]);
  await bucket.set("imported", "1");
  expect(await next()).toMatchObject({ event: "error", code: "RANGE_INVALID" });
});

test("a listing and a page tell the head of a log from a counter", async () => {
  await fill("kind/log", 1);
  await bucket.trimLog("kind/log", { upTo: 1 });
  await bucket.increment("kind/counter");
  const path = "GET /v1/kv?bucket=c&prefix=kind/&details=true";
  const { keys } = (await send(node, path, { headers: bearer(admin) })).json;
  expect(keys.map(({ isLogHead }) => isLogHead)).toEqual([undefined, true]);
  expect((await read("kind/counter")).json.logId).toBeNull();
  expect((await read("kind/log")).json.logId).toEqual(expect.any(String));
});
