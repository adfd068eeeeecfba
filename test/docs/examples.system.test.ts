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

test.each(["job-queue", "shopping-cart"])("%s prints its documented output", async (example) => {
  const program = programOf(example);
  const { stdout } = await promisify(execFile)(process.execPath, [program], {
    timeout: timeouts.waitMs,
  });
  expect(stdout.match(/.+/g)).toEqual(readFileSync(program, "utf8").match(/(?<=\/\/ => ).+/g));
});

describe("session-store", () => {
  const servers: ChildProcess[] = [];
  let urls: string[];
  let data: string;
  let node: RunningNode;
  let client: Client;

  async function startServer(): Promise<string> {
    const args = [programOf("session-store"), `everwrite://${node.address}`, "0"];
    const server = spawn(process.execPath, args, {
      env: { SESSION_SECRET: "shared by both servers" },
      stdio: ["ignore", "pipe", "inherit"],
    });
    servers.push(server);
    for await (const url of createInterface(server.stdout)) return url;
    throw new Error("the server exited before it printed its URL");
  }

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
    data = mkdtempSync(join(tmpdir(), "everwrite-examples-"));
    node = await startNode({ data, listen: "127.0.0.1:0", partitions: 8 });
    client = await node.client();
    urls = await Promise.all([startServer(), startServer()]);
  });

  afterAll(async () => {
    for (const server of servers) server.kill();
    await client.close();
    await node.close();
    rmSync(data, { recursive: true, force: true });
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
