/** Tests a node after another program fills its disk or deletes its data directory. */
import fs from "node:fs";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import type { RunningNode } from "../../../src/server/server.ts";
import { startCluster } from "../cluster-fixture.ts";
import { scrape } from "../metrics/scrape.ts";
import { NodeFixture } from "../node-fixture.ts";
import { fillDisk } from "./full-disk.ts";

let fixture: NodeFixture;

beforeEach(() => {
  fixture = new NodeFixture();
});

afterEach(async () => {
  vi.restoreAllMocks();
  await fixture.close();
});

const refused = { code: "DISK_FULL", applied: "no" };

/** Each node refuses writes until its own next check of the free space. */
async function waitForFreeSpace(nodes: readonly RunningNode[]): Promise<void> {
  for (const node of nodes) await expect.poll(() => scrape(node)).toMatchObject({ disk_full: 0 });
}

test.each([1, 3])("a put that all %i replicas refuse fails with DISK_FULL", async (count) => {
  const nodes = await startCluster(fixture, count);
  const client = await fixture.connect(nodes[0]!);
  await client.put("old", "value");
  const freeSpace = fillDisk();
  await expect(client.put("new", "value")).rejects.toMatchObject(refused);
  expect((await client.get("old")).values).toHaveLength(1);
  freeSpace();
  await waitForFreeSpace(nodes);
  await client.put("later", "value");
  expect((await client.get("new")).values).toEqual([]);
});

test("a node starts on a full disk, serves reads and resumes writes", async () => {
  const before = await fixture.start("n1");
  await (await fixture.connect(before)).put("old", "value");
  await before.close();
  const freeSpace = fillDisk();
  const node = await fixture.start("n1");
  const client = await fixture.connect(node);
  expect((await client.get("old")).values).toHaveLength(1);
  await expect(client.put("new", "value")).rejects.toMatchObject(refused);
  freeSpace();
  await waitForFreeSpace([node]);
  await client.put("later", "value");
});

test("an idle node stops with the reason after its directory is deleted", async () => {
  const node = await fixture.start("n1");
  fs.rmSync(fixture.path("n1"), { recursive: true });
  expect(await node.died).toMatchObject({
    code: "LOG_FAILED",
    message: expect.stringContaining("was deleted, moved or replaced"),
  });
  expect(fs.existsSync(fixture.path("n1"))).toBe(false);
});
