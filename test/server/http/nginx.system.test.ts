/** Runs the manual's nginx configuration in front of a node. Only its two addresses are changed. */
import { type ChildProcess, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { userInfo } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import type { Client, RunningNode } from "../../../src/index.ts";
import { atomicBodyBytesMax } from "../../../src/server/http/atomic-handler.ts";
import { httpOptions } from "../../../src/server/listener/http-connections.ts";
import { launchBrowser, shouldSkipBrowserTests } from "../../console/browser.ts";
import { openEventSource } from "../../console/event-source.ts";
import { spawnSync } from "../../support/blocking-spawn.mjs";
import { root } from "../../support/root.ts";
import { timeouts } from "../../support/timeouts.mjs";
import { NodeFixture } from "../node-fixture.ts";
import { send } from "./http-client.ts";

const skipNginx = process.env["CI"] !== "true" && spawnSync("nginx", ["-v"]).status !== 0;
if (skipNginx) process.stderr.write("Skipping the reverse proxy tests: put nginx on the PATH.\n");

describe.skipIf(skipNginx)("behind nginx", () => {
  const fixture = new NodeFixture();
  const running: ChildProcess[] = [];
  let proxy: { address: string };
  let node: RunningNode;
  let client: Client;

  async function listen(server = createServer()) {
    await once(server.listen(0, "127.0.0.1"), "listening");
    const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
    return { address, close: () => server[Symbol.asyncDispose]() };
  }

  async function startNginx(upstream: string): Promise<{ address: string }> {
    const { address, close } = await listen();
    await close();
    const manual = readFileSync(join(root, "docs/http.md"), "utf8");
    const documented = /```nginx\n(.*?)```/s.exec(manual)![1]!;
    const prefix = fixture.path(`nginx${running.length}`);
    const lines = [
      // Under root, nginx runs its worker as an unprivileged user without access to these files.
      process.getuid?.() === 0 ? `user ${userInfo().username};` : "",
      "daemon off; pid nginx.pid; events {}",
      "http { access_log off;",
      ...["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(
        (name) => `${name}_temp_path ${name};`,
      ),
      documented.replace("127.0.0.1:7400", upstream).replace("127.0.0.1:8080", address),
      "}",
    ];
    mkdirSync(prefix);
    writeFileSync(join(prefix, "nginx.conf"), lines.join("\n"));
    const args = ["-p", prefix, "-c", "nginx.conf", "-e", "stderr"];
    const nginx = spawn("nginx", args, { stdio: ["ignore", "ignore", "inherit"] });
    await once(nginx, "spawn");
    running.push(nginx);
    await vi.waitFor(() => send({ address }, "GET /db/"), {
      timeout: timeouts.waitMs,
      interval: 20,
    });
    return { address };
  }

  beforeAll(async () => {
    node = await fixture.start("node", { n: 1 });
    client = await fixture.connect(node);
    proxy = await startNginx(node.address);
  });

  afterAll(async () => {
    for (const nginx of running) if (nginx.kill()) await once(nginx, "exit");
    await fixture.close();
  });

  async function expectRoundTrip(key: string, path: string, headers = {}): Promise<void> {
    await send(proxy, `PUT ${path}`, { headers, body: key });
    expect((await client.get(key, { valueEncoding: "utf8" })).value).toBe(key);
    expect((await send(proxy, `GET ${path}`, { headers })).text).toBe(key);
    await send(proxy, `DELETE ${path}`, { headers });
    expect(await client.has(key)).toBe(false);
  }

  const keys = ["a//b", "https://example.com/x?q=1#f", "x/../y", "%2F é+", "a/"];

  test.each(keys)("the key %j arrives unchanged in the path", (key) =>
    expectRoundTrip(key, `/db/v1/kv/${encodeURIComponent(key)}?r=1`),
  );

  test.each([...keys, "../../../..", "\0"])("the key %j arrives unchanged in a header", (key) =>
    expectRoundTrip(key, "/db/v1/kv/", { "everwrite-key": encodeURIComponent(key) }),
  );

  test("a same-origin PUT of 1 MiB succeeds, and a larger one gets the node's error", async () => {
    const headers = { origin: `http://${proxy.address}` };
    const put = (body: Uint8Array) => send(proxy, "PUT /db/v1/kv/large", { headers, body });
    const body = randomBytes(1 << 20);
    expect((await put(body)).status).toBe(204);
    expect((await send(proxy, "GET /db/v1/kv/large")).bytes.equals(body)).toBe(true);
    expect((await put(Buffer.alloc(body.length + 1))).outcome).toBe("413 VALUE_TOO_LARGE");
  });

  test("a transaction of the maximum size succeeds, and a larger one gets the node's error", async () => {
    await client.createBucket("accounts", { consistent: true });
    const headers = { "content-type": "application/json" };
    const json = JSON.stringify({ operations: [{ type: "increment", key: "a" }] });
    const post = (bytes: number) =>
      send(proxy, "POST /db/v1/atomic?bucket=accounts", { headers, body: json.padEnd(bytes) });
    expect((await post(atomicBodyBytesMax)).status).toBe(200);
    expect((await post(atomicBodyBytesMax + 1)).json).toMatchObject({ status: 413, applied: "no" });
  });

  test("a watch with a URL near the node's limit succeeds, and a longer one gets its error", async () => {
    const urlOf = (bytes: number): string => {
      const keys = Array.from({ length: bytes / 128 }, (_, i) => `key=${i}`.padEnd(127, "x"));
      return `/db/v1/watch?${keys.join("&")}`;
    };
    const { maxHeaderSize } = httpOptions;
    const watch = await fetch(`http://${proxy.address}${urlOf(maxHeaderSize - 1024)}`);
    await watch.body?.cancel();
    expect(watch.status).toBe(200);
    expect((await send(proxy, `GET ${urlOf(maxHeaderSize)}`)).json).toMatchObject({ status: 431 });
  });

  test("the console and the OpenAPI server URL stay under the prefix", async () => {
    const page = await fetch(`http://${proxy.address}/db/console`);
    expect([page.url, await page.text()]).toEqual([
      `http://${proxy.address}/db/console/`,
      expect.stringContaining("console.js"),
    ]);
    const { servers } = (await send(proxy, "GET /db/v1/openapi.json")).json;
    expect(new URL(servers[0].url, "http://host/db/v1/openapi.json").pathname).toBe("/db/");
  });

  describe.skipIf(shouldSkipBrowserTests())("in a browser", () => {
    async function openPage(path: string) {
      const browser = await launchBrowser();
      onTestFinished(() => browser.close());
      const page = await browser.newPage();
      page.setDefaultTimeout(timeouts.waitMs);
      await page.goto(`http://${proxy.address}${path}`);
      return page;
    }

    test("the console and an EventSource get each change without buffering", async () => {
      const page = await openPage("/db/console/#/keys?key=live");
      const source = await openEventSource(page, "/db/v1/watch?key=live&valueEncoding=utf8");
      await source.expectNext("reset", "delete live", "ready");
      for (const value of ["first", "second"]) {
        await client.set("live", value);
        await source.expectNext(`put live ${value}`);
        await page.locator("pre", { hasText: value }).waitFor();
      }
      expect(await page.getByText("Refreshing every").count()).toBe(0);
    });

    test("the console saves a key that a proxy would normalize, and loads every page", async () => {
      const key = "x/../a//b";
      const page = await openPage(`/db/console/#/new?prefix=${encodeURIComponent(key)}`);
      const outside: string[] = [];
      page.on("request", (request) => {
        if (!request.url().startsWith(`http://${proxy.address}/db/`)) outside.push(request.url());
      });
      await page.getByLabel("New value").fill("proxied");
      await page.getByRole("button", { name: "Save" }).click();
      await page.locator("pre", { hasText: "proxied" }).waitFor();
      expect((await client.get(key, { valueEncoding: "utf8" })).value).toBe("proxied");
      for (const [tab, text] of [
        ["Overview", "The only node is up"],
        ["Latency", "By operation"],
        ["Buckets", "Default bucket"],
      ]) {
        await page.getByRole("link", { name: tab, exact: true }).click();
        await page.getByText(text).waitFor();
      }
      expect(outside).toEqual([]);
    });

    test("the console explains the proxy's 502, and recovers with the node", async () => {
      const page = await openPage("/db/console/");
      await page.getByText("The only node is up").waitFor();
      await node.close();
      const notice = page.getByText("Check that the node behind the proxy is running.");
      await notice.waitFor();
      node = await fixture.start("node", { n: 1, listen: node.address });
      await notice.waitFor({ state: "detached" });
    });

    test("an EventSource closes on the proxy's 502, and a new one resumes from its cursor", async () => {
      const page = await openPage("/db/console/");
      const url = "/db/v1/watch?prefix=resumed/&valueEncoding=utf8";
      const source = await openEventSource(page, url);
      await source.expectNext("reset", "ready");
      await node.close();
      await source.waitUntilClosed();
      node = await fixture.start("node", { n: 1, listen: node.address });
      await client.set("resumed/a", "1");
      const resumed = await openEventSource(page, `${url}&cursor=${await source.lastEventId()}`);
      await resumed.expectNext("put resumed%2Fa 1", "ready");
    });
  });

  test("a context of the maximum size passes in both directions", async () => {
    const context = Buffer.alloc(8 << 10).toString("base64url");
    const echo = await listen(
      createServer(({ headers }, response) =>
        response.writeHead(204, { "Everwrite-Context": headers["everwrite-context"] ?? "0" }).end(),
      ),
    );
    const headers = { "everwrite-context": context };
    const response = await send(await startNginx(echo.address), "PUT /db/v1/kv/k", { headers });
    await echo.close();
    expect(response.context).toEqual(headers);
  });
});
