/** Runs the programs in examples/ against the built package. */
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { type Client, type RunningNode, startNode } from "../../src/index.ts";
import { root } from "../support/root.ts";
import { timeouts } from "../support/timeouts.mjs";

const programOf = (example: string) => join(root, "examples", example, "app.mjs");

test("shopping-cart prints its documented output", async () => {
  const program = programOf("shopping-cart");
  const { stdout } = await promisify(execFile)(process.execPath, [program], {
    timeout: timeouts.waitMs,
  });
  expect(stdout.match(/.+/g)).toEqual(readFileSync(program, "utf8").match(/(?<=\/\/ => ).+/g));
});

const servers: ChildProcess[] = [];
let directory: string;
let node: RunningNode;
let client: Client;

/** Starts an HTTP server and returns its URL. */
async function startServer(args: string[], env: Record<string, string>): Promise<string> {
  const server = spawn(process.execPath, args, { env, stdio: ["ignore", "pipe", "inherit"] });
  servers.push(server);
  for await (const url of createInterface(server.stdout)) return url;
  throw new Error("the server exited before it printed its URL");
}

beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), "everwrite-examples-"));
  node = await startNode({ data: join(directory, "node"), listen: "127.0.0.1:0", partitions: 8 });
  client = await node.client();
});

afterAll(async () => {
  for (const server of servers) server.kill();
  await client.close();
  await node.close();
  rmSync(directory, { recursive: true, force: true });
});

describe("accounts", () => {
  let urls: string[];
  let count = 0;

  /** Posts `form`, or gets without one. Requests alternate between the two servers. */
  async function request(path: string, form?: Record<string, string>, token = "") {
    const response = await fetch(`${urls[++count % 2]}${path}`, {
      headers: { authorization: `Bearer ${token}` },
      ...(form && { method: "POST", body: new URLSearchParams(form) }),
    });
    return { status: response.status, body: await response.json() };
  }

  async function statusesOf(length: number, path: string, form: Record<string, string>) {
    const replies = await Promise.all(Array.from({ length }, () => request(path, form)));
    return replies.map(({ status }) => status).sort();
  }

  beforeAll(async () => {
    const file = join(root, "examples/accounts/app.ts");
    const start = () => startServer([file, "0"], { DATABASE_URL: `everwrite://${node.address}` });
    urls = await Promise.all([start(), start()]);
  });

  test("one sign-up gets a name, and two servers share its session until logout", async () => {
    const ada = { name: "ada", password: "secret" };
    expect(await statusesOf(4, "/signup", ada)).toEqual([201, 409, 409, 409]);
    const { token } = (await request("/login", ada)).body;
    await request("/topics", { topic: "maths" }, token);
    expect((await request("/me", undefined, token)).body).toEqual({
      name: "ada",
      topics: ["maths"],
    });
    await request("/logout", {}, token);
    expect((await request("/me", undefined, token)).status).toBe(401);
  });

  test("two servers together check five passwords a minute for one name", async () => {
    await request("/signup", { name: "grace", password: "secret" });
    const statuses = await statusesOf(8, "/login", { name: "grace", password: "wrong" });
    expect(statuses).toEqual([401, 401, 401, 401, 401, 429, 429, 429]);
  });

  test("an invalid form or token is refused", async () => {
    expect((await request("/signup", { name: "Ada", password: "x" })).status).toBe(400);
    expect((await request("/signup", { name: "alan" })).status).toBe(400);
    expect((await request("/signup", { name: "x".repeat(5000) })).status).toBe(413);
    expect((await request("/me", undefined, "x".repeat(2000))).status).toBe(401);
  });
});

describe("session-store", () => {
  let urls: string[];

  /** Creates a session with one visit. Its requests alternate between the two servers. */
  async function newSession() {
    const first = await fetch(`${urls[0]}/visits`, { method: "POST" });
    expect(await first.json()).toBe(1);
    const cookie = first.headers.get("set-cookie")!.split(";")[0]!;
    let count = 0;
    async function request(method: string, path = "/visits") {
      const response = await fetch(`${urls[++count % 2]}${path}`, { method, headers: { cookie } });
      expect(response.status).toBe(200);
      return response.json();
    }
    return { request, id: decodeURIComponent(cookie).match(/=s:([^.]+)/)![1]! };
  }

  beforeAll(async () => {
    const args = [programOf("session-store"), `everwrite://${node.address}`, "0"];
    const start = () => startServer(args, { SESSION_SECRET: "shared by both servers" });
    urls = await Promise.all([start(), start()]);
  });

  test("two servers share a session until logout", async () => {
    const { request } = await newSession();
    expect(await request("POST")).toBe(2);
    expect(await request("GET")).toBe(2);
    await request("POST", "/logout");
    expect(await request("GET")).toBe(0);
  });

  test("a session expires with its cookie, and a read renews it", async () => {
    const { request, id } = await newSession();
    const sessions = client.bucket("sessions");
    expect(await sessions.ttl(id)).toBeLessThanOrEqual(30 * 60_000);
    await sessions.expire(id, 10 * 60_000);
    await request("GET");
    expect(await sessions.ttl(id)).toBeGreaterThan(10 * 60_000);
  });

  test("a session stays usable after 100 concurrent requests", async () => {
    const { request } = await newSession();
    await Promise.all(Array.from({ length: 100 }, (_, i) => request(i % 3 ? "POST" : "GET")));
    const visits = Number(await request("GET"));
    expect(visits).toBeGreaterThan(1);
    expect(await request("POST")).toBe(visits + 1);
  });

  test("concurrent reads of a fresh session undo neither a write nor a logout", async () => {
    for (let round = 0; round < 5; round++) {
      const { request } = await newSession();
      await Promise.all([request("POST"), request("GET"), request("GET")]);
      expect(await request("GET")).toBe(2);
      await Promise.all([request("POST", "/logout"), request("GET"), request("GET")]);
      expect(await request("GET")).toBe(0);
    }
  });
});
