/** Row buckets over HTTP: row reads, their metric, and the bucket's name in routes and scopes. */
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { RunningNode } from "../../../src/index.ts";
import { parseScope } from "../../../src/server/auth/tokens.ts";
import { scrape } from "../metrics/scrape.ts";
import { NodeFixture } from "../node-fixture.ts";
import { startWithOneNodeDown } from "../row-fixture.ts";
import { send } from "./http-client.ts";

const fixture = new NodeFixture();
afterAll(() => fixture.close());

describe("with one of two nodes down", () => {
  let [node, kept, lost]: [RunningNode, string, string] = [];
  const request = (method: string, query: string) =>
    send(node, `${method} /v1/kv?bucket=chat@rows&timeoutMs=500&${query}`);
  const list = async (query: string) => {
    const { json, headers, outcome } = await request("GET", query);
    return [json.keys?.map(decodeURIComponent) ?? outcome, headers["everwrite-degraded"]];
  };
  const unavailable = "503 QUORUM_UNAVAILABLE";

  beforeAll(async () => {
    ({ node, kept, lost } = await startWithOneNodeDown(fixture));
  });

  test("a row read is sloppy unless it is strict, and says if it is degraded", async () => {
    await send(node, `PUT /v1/kv/${lost}2?bucket=chat@rows`, { body: "hinted" });
    expect(await list(`prefix=${kept}`)).toEqual([[`${kept}1`], undefined]);
    expect(await list(`prefix=${kept}&strict=true`)).toEqual([[`${kept}1`], undefined]);
    expect(await list(`prefix=${lost}`)).toEqual([[`${lost}2`], "true"]);
    expect(await list(`prefix=${lost}&strict=true`)).toEqual([unavailable, undefined]);
    expect(await list("prefix=channel:")).toEqual([unavailable, undefined]);
  });

  test("a bound after the prefix gives an empty row read", async () => {
    expect(await list(`prefix=${kept}&gt=z`)).toEqual([[], undefined]);
    expect(await list(`prefix=${kept}&gt=z&strict=true`)).toEqual([[], undefined]);
  });

  test("a delete by prefix needs the owners of its partition key, and no others", async () => {
    expect((await request("DELETE", `prefix=${lost}1`)).outcome).toBe(unavailable);
    expect((await request("DELETE", `prefix=${kept}`)).json).toEqual({ deleted: 1 });
  });
});

describe("on one node", () => {
  let node: RunningNode;
  const sendJson = (line: string, body: object, headers = {}) =>
    send(node, line, {
      headers: { "content-type": "application/json", ...headers },
      body: JSON.stringify(body),
    });

  beforeAll(async () => {
    node = await fixture.start("sole", { n: 1 });
    await sendJson("PUT /v1/buckets/bank@rows", { consistent: true });
  });

  test.each([
    ["a@rows", "a%40rows"],
    ["b%40rows", "b@rows"],
  ])("%s and %s name the same bucket", async (one, other) => {
    const name = decodeURIComponent(one);
    expect((await sendJson(`PUT /v1/buckets/${one}`, {})).json.name).toBe(name);
    expect((await sendJson(`PATCH /v1/buckets/${other}`, { ttlMs: 60_000 })).json.name).toBe(name);
    await send(node, `PUT /v1/kv/c/1?bucket=${one}`, { body: "x" });
    expect((await send(node, `GET /v1/kv/c/1?bucket=${other}`)).text).toBe("x");
    expect((await send(node, `DELETE /v1/buckets/${other}`)).status).toBe(200);
    expect((await send(node, `GET /v1/kv?bucket=${one}&prefix=c/`)).json.keys).toEqual([]);
    expect(parseScope(`${one}:channel:42/`)).toEqual({
      bucket: name,
      prefix: Buffer.from("channel:42/"),
    });
  });

  test.each([
    "GET /v1/kv/%2Fa?",
    "PUT /v1/kv/%2Fa?",
    "DELETE /v1/kv/%2Fa?",
    "PUT /v1/ttl/%2Fa?ttlMs=1000",
    "GET /v1/kv?prefix=/",
    "DELETE /v1/kv?prefix=/a",
    "GET /v1/watch?prefix=/",
    "GET /v1/watch?key=/a",
    "GET /v1/kv?prefix=channel:42&strict=true",
    "GET /v1/kv?gte=a/&lt=b/&strict=true",
  ])("%s is refused in a row bucket", async (line) => {
    for (const bucket of ["chat@rows", "bank@rows"])
      expect((await send(node, `${line}&bucket=${bucket}`)).outcome).toBe("400 INVALID_ARGUMENT");
  });

  test("strict is refused for a listing of another bucket, but not for a delete by prefix", async () => {
    const path = "/v1/kv?prefix=a/&strict=true";
    expect((await send(node, `GET ${path}`)).outcome).toBe("400 INVALID_ARGUMENT");
    expect((await send(node, `DELETE ${path}`)).json).toEqual({ deleted: 0 });
    const several = "DELETE /v1/kv?bucket=chat@rows&prefix=a&strict=true";
    expect((await send(node, several)).json).toEqual({ deleted: 0 });
  });

  test("the OpenAPI document describes strict and degraded listings", async () => {
    const { get } = (await send(node, "GET /v1/openapi.json")).json.paths["/v1/kv"];
    expect(JSON.stringify(get.parameters)).toContain("strict");
    expect(get.responses[200].headers).toHaveProperty("Everwrite-Degraded");
  });

  test("a write and a transaction with an Idempotency-Key apply once", async () => {
    const operations = ["ada/1", "ada/2"].map((key) => ({ type: "increment", key, by: 1 }));
    for (let i = 0; i < 2; i++) {
      await sendJson(
        "POST /v1/kv/ada/1?bucket=bank@rows",
        { increment: 10 },
        { "idempotency-key": "a" },
      );
      await sendJson(
        "POST /v1/atomic?bucket=bank@rows",
        { operations },
        { "idempotency-key": "b" },
      );
    }
    const { json } = await send(node, "GET /v1/kv?bucket=bank@rows&as=number");
    expect(json.keys.map(({ value }) => value)).toEqual([11, 1]);
  });

  test("the metric counts the pages of every listener by their scope", async () => {
    const pages = async () => {
      const metrics = await scrape(node);
      return ["rows", "cluster"].map((scope) => metrics[`listing_pages_total{scope="${scope}"}`]!);
    };
    const [rows, cluster] = await pages();
    await send(node, "GET /v1/kv?bucket=chat@rows&prefix=channel:42/");
    await send(node, "GET /v1/kv?bucket=chat@rows&prefix=channel:42");
    await send(node, "GET /v1/kv?prefix=channel:42/");
    await (await fixture.connect(node)).bucket("chat@rows").count({ prefix: "channel:42/" });
    expect(await pages()).toEqual([rows! + 2, cluster! + 2]);
  });
});
