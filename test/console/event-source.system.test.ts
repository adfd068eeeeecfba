/** Reads `GET /v1/watch` with Chromium's EventSource, from a cluster of three nodes. */
import type { Browser, Page } from "playwright-core";
import {
  afterAll,
  afterEach,
  beforeAll,
  beforeEach,
  describe,
  expect,
  onTestFinished,
  test,
  vi,
} from "vitest";
import { ClusterError } from "../../src/errors.ts";
import type { Client, RunningNode } from "../../src/index.ts";
import { RequestService } from "../../src/server/requests/request-service.ts";
import { waitUntilSettled } from "../server/cluster-fixture.ts";
import { NodeFixture } from "../server/node-fixture.ts";
import { timeouts } from "../support/timeouts.mjs";
import { launchBrowser, shouldSkipBrowserTests } from "./browser.ts";
import { openEventSource } from "./event-source.ts";

describe.skipIf(shouldSkipBrowserTests())("an EventSource", () => {
  const fixture = new NodeFixture();
  const nodes: RunningNode[] = [];
  let browser: Browser;
  let page: Page;
  let client: Client;
  const watch = (query: string) => openEventSource(page, `/v1/watch?valueEncoding=utf8&${query}`);

  beforeAll(async () => {
    browser = await launchBrowser();
    nodes.push(await fixture.start("n0"));
    for (const name of ["n1", "n2"])
      nodes.push(await fixture.start(name, { join: [nodes[0]!.address] }));
    client = await fixture.connect(nodes[1]!);
    await waitUntilSettled(nodes);
  });

  beforeEach(async () => {
    page = await browser.newPage();
    page.setDefaultTimeout(timeouts.waitMs);
    // The node refuses other origins, so the script needs a page of the node's.
    await page.goto(`http://${nodes[0]!.address}/console/`);
  });

  afterEach(() => page.close());

  afterAll(async () => {
    await browser?.close();
    await fixture.close();
  });

  test("gets the current state, and then puts, deletes and expiries", async () => {
    await client.set("a/1", "old", { w: 3 });
    const source = await watch("prefix=a/");
    await source.expectNext("reset", "put a%2F1 old", "ready");
    await client.set("a/2", "new", { ttlMs: 3_600_000 });
    await source.expectNext("put a%2F2 new");
    await client.delete("a/1");
    await source.expectNext("delete a%2F1");
    await client.expire("a/2", 500);
    await source.takeUntil("delete a%2F2");
  });

  test("gets a value with line breaks and field names as data", async () => {
    const value = "é\r\n\nevent: reset\ndata: {}\nid: 0\n\n\u2028";
    const source = await watch("key=text&changesOnly=true");
    await source.expectNext("reset", "ready");
    await client.set("text", value);
    await source.expectNext(`put text ${value}`);
  });

  test("resumes with Last-Event-ID after its node restarts, without a reset", async () => {
    await client.set("r1", "unchanged", { w: 3 });
    const source = await watch("prefix=r");
    await source.expectNext("reset", "put r1 unchanged", "ready");
    const { address } = nodes[0]!;
    await nodes[0]!.close();
    await client.set("r2", "missed");
    const nextResponse = () => page.waitForResponse((one) => one.url().includes("/v1/watch"));
    // A node listens before it is ready. The browser's first request arrives in that period.
    const starting = vi.spyOn(RequestService.prototype, "checkServing").mockImplementation(() => {
      throw new ClusterError("NOT_READY", "the node is starting");
    });
    onTestFinished(() => starting.mockRestore());
    const early = nextResponse();
    nodes[0] = await fixture.start("n0", { listen: address });
    expect((await early).status()).toBe(200);
    const accepted = nextResponse();
    starting.mockRestore();
    const response = await accepted;
    expect(await response.request().headerValue("last-event-id")).toMatch(/^[\w-]+$/);
    expect(await source.takeUntil("put r2 missed", "ready")).not.toContain("reset");
    await client.set("r3", "later");
    expect(await source.takeUntil("put r3 later")).not.toContain("put r1 unchanged");
  });

  test("closes if the node refuses its cursor", async () => {
    const source = await watch("prefix=a&cursor=wrong");
    await source.waitUntilClosed();
    await source.expectNext();
  });
});
