/** Tests the first calls of a local database, whose core starts only when it is needed. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { open } from "../../src/index.ts";
import { scratch } from "../cli/run-kvctl.ts";

const node = { partitions: 4 };

test("a new and an existing directory open without a request to the core", async () => {
  const path = join(scratch(), "data");
  for (const _ of ["new", "existing"]) {
    await using db = await open(path, { bucket: "orders", node });
    const { requests } = (await db.client.admin("stats")) as { requests: object };
    expect(requests).toEqual({});
    expect(await db.client.buckets()).toMatchObject([{ name: "orders", consistent: true }]);
  }
});

test("the first request after a start reads a complete replica of an ordinary bucket", async () => {
  const path = join(scratch(), "data");
  {
    await using db = await open(path, { node });
    await (await db.openBucket("cache", { consistent: false })).set("key", 1);
  }
  await using db = await open(path, { node });
  const onDegraded = () => expect.unreachable("the read was degraded");
  const found = await db.client.bucket("cache").get("key", { strict: true, onDegraded });
  expect(found.value).toBe(1);
});
