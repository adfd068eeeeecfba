/** Sends deeply nested and very wide input, within the size limits, to a node with a small heap. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { connect } from "../../src/client/client.ts";
import { serve } from "../support/kvctl-process.mjs";

const base = mkdtempSync(join(tmpdir(), "everwrite-"));
let node: Awaited<ReturnType<typeof serve>>;

beforeAll(async () => {
  const args = ["--data", join(base, "data"), "--listen", "127.0.0.1:0", "--n", "1"];
  node = await serve(args, { nodeFlags: ["--max-old-space-size=256"] });
});

afterAll(async () => {
  node.child.kill();
  await node.exited;
  rmSync(base, { recursive: true });
});

function send(method: string, path: string, body?: string): Promise<Response> {
  const headers = { "content-type": "application/json" };
  return fetch(`http://${node.address}${path}`, { method, headers, ...(body && { body }) });
}

const nested = (levels: number) => "[".repeat(levels) + "]".repeat(levels);
const repeated = (item: string, count: number) => `[${`${item},`.repeat(count)}${item}]`;
const tooMany = "more than 100000 array elements and object fields";

test.each([
  ["5 million levels", () => nested(5_000_000), "nested more than 64 levels deep"],
  ["3 million arrays", () => repeated("[]", 3_000_000), tooMany],
  ["3 million objects", () => repeated("{}", 3_000_000), tooMany],
  ["80,000 arrays of 60 levels", () => repeated(nested(60), 80_000), tooMany],
])("a body of %s is refused, and the node keeps serving", async (_, build, cause) => {
  const response = await send("POST", "/v1/atomic", `{"operations":${build()}}`);
  expect(response.status).toBe(400);
  expect(await response.json()).toMatchObject({
    code: "INVALID_ARGUMENT",
    detail: expect.stringContaining(cause),
  });
  expect((await send("GET", "/readyz")).status).toBe(200);
});

test("deeply nested arguments of an admin command are refused with the cause", async () => {
  const client = await connect(node.address);
  try {
    await expect(client.admin("status", { x: JSON.parse(nested(100)) })).rejects.toMatchObject({
      code: "INVALID_ARGUMENT",
      message: expect.stringContaining("nested more than 64 levels deep"),
    });
  } finally {
    await client.close();
  }
});

test("brackets in a body's strings do not count", async () => {
  const entries = [{ key: "text", value: `"${"[".repeat(500_000)}` }];
  const body = JSON.stringify({ entries });
  const response = await send("POST", "/v1/batch/put?valueEncoding=utf8", body);
  expect(await response.json()).toMatchObject({ results: [{ status: 204 }] });
});

test("nested and wide values are stored, listed and kept as siblings by union", async () => {
  const client = await connect(node.address);
  try {
    await client.createBucket("lists", { resolver: "union" });
    const bucket = client.bucket("lists");
    const values = [nested(500_000), repeated("{}", 300_000), repeated("[]", 300_000)];
    for (const value of values) await bucket.put("key", value);
    const stored = (await bucket.get("key")).values.map((value) => Buffer.from(value).toString());
    expect(stored.toSorted()).toEqual(values.toSorted());
    expect((await send("GET", "/v1/kv/key?bucket=lists")).status).toBe(300);
    expect((await send("GET", "/v1/kv?bucket=lists")).status).toBe(200);
  } finally {
    await client.close();
  }
});
