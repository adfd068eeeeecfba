/** Drives examples/chat in Chromium, with two servers and one page for each. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { Browser, Page } from "playwright-core";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { Client, RunningNode } from "../../src/index.ts";
import { launchBrowser, shouldSkipBrowserTests } from "../console/browser.ts";
import { NodeFixture } from "../server/node-fixture.ts";
import { root } from "../support/root.ts";
import { timeouts } from "../support/timeouts.mjs";

describe.skipIf(shouldSkipBrowserTests())("the chat example", () => {
  const fixture = new NodeFixture();
  const servers = new Map<string, ChildProcess>();
  let node: RunningNode;
  let client: Client;
  let browser: Browser;
  let first: Page;
  let second: Page;

  async function startServer(port = "0"): Promise<string> {
    const args = [join(root, "examples/chat/app.mjs"), node.address, port];
    const server = spawn(process.execPath, args, { stdio: ["ignore", "pipe", "inherit"] });
    for await (const url of createInterface(server.stdout)) {
      servers.set(url, server);
      return url;
    }
    throw new Error("the server exited before it printed its URL");
  }

  async function stopServer(url: string): Promise<void> {
    const server = servers.get(url)!;
    if (server.kill()) await once(server, "exit");
  }

  async function openPage(name: string): Promise<Page> {
    const page = await browser.newPage();
    page.setDefaultTimeout(timeouts.waitMs);
    await page.goto(await startServer());
    await page.getByLabel("Name").fill(name);
    await page.getByText("Live").waitFor();
    return page;
  }

  async function send(page: Page, text: string): Promise<void> {
    await page.getByLabel("Message").fill(text);
    await Promise.all([page.waitForResponse("**/messages"), page.keyboard.press("Enter")]);
  }

  const messagesOf = (page: Page) => expect.poll(() => page.locator("li").allTextContents());

  beforeAll(async () => {
    browser = await launchBrowser();
    node = await fixture.start("node", { n: 1 });
    client = await fixture.connect(node);
    [first, second] = await Promise.all([openPage("<b>a</b>"), openPage("b")]);
  });

  afterAll(async () => {
    await Promise.all([browser?.close(), ...Array.from(servers.keys(), stopServer)]);
    await fixture.close();
  });

  test("shows messages on both servers as text, and removes deleted ones", async () => {
    const html = "<img src=x onerror=fail()>";
    await send(first, html);
    await send(second, "reply");
    for (const page of [first, second]) {
      await messagesOf(page).toEqual([`<b>a</b> ${html}`, "b reply"]);
      expect(await page.locator("img, b").count()).toBe(0);
    }
    const bucket = client.bucket("chat@rows");
    for await (const [key] of bucket.scan()) await bucket.delete(key);
    await messagesOf(second).toEqual([]);
  });

  test("resumes from its cursor after its server restarts", async () => {
    await send(first, "before");
    await messagesOf(second).toEqual(["<b>a</b> before"]);
    const { origin, port } = new URL(second.url());
    await stopServer(origin);
    await second.getByText("Reconnecting").waitFor();
    await send(first, "missed");
    const [response] = await Promise.all([second.waitForResponse("**/events"), startServer(port)]);
    expect(await response.request().headerValue("last-event-id")).toMatch(/^[\w-]+$/);
    await messagesOf(second).toEqual(["<b>a</b> before", "<b>a</b> missed"]);
    await second.getByText("Live").waitFor();
  });

  test("shows only the messages of its channel", async () => {
    const other = await browser.newPage();
    await other.goto(`${first.url()}?channel=general/2`);
    await other.getByLabel("Name").fill("c");
    await send(other, "elsewhere");
    await messagesOf(other).toEqual(["c elsewhere"]);
    await send(first, "here");
    await messagesOf(second).toEqual(["<b>a</b> before", "<b>a</b> missed", "<b>a</b> here"]);
  });

  test("refuses a blank message, and clears an invalid cursor", async () => {
    await send(first, " ");
    await first.getByText("a text of 1 to 500").waitFor();
    const headers = { "Last-Event-ID": "wrong" };
    expect(
      await (await fetch(`${first.url()}channels/general/events`, { headers })).text(),
    ).toMatch(/^id:$/m);
  });
});
