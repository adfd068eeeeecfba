/** Tests that the current build interoperates with a node and a client of release 0.1.0. */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { afterAll, expect, onTestFinished, test, vi } from "vitest";
import { releaseVersion } from "../../src/core/base/protocol-version.ts";
import { connect } from "../../src/index.ts";
import { NodeFixture } from "../server/node-fixture.ts";
import { freePorts } from "./ports.mjs";
import { buildReleased } from "./released.mjs";

const released = await import(pathToFileURL(join(buildReleased(), "dist/src/index.js")).href);
const world = new NodeFixture();
afterAll(() => world.close());

async function owned(opening) {
  const opened = await opening;
  onTestFinished(() => opened.close());
  return opened;
}

const startReleased = (name, more) =>
  owned(released.startNode({ data: world.path(name), listen: "127.0.0.1:0", ...more }));

test("a cluster switches to protocol 2 when its last released node is upgraded", async () => {
  const old = await startReleased("n1", { partitions: 4 });
  const client = await owned(connect(old.address, { timeoutMs: 30_000 }));
  await client.put("session", "1", { ttlMs: 600_000 });
  await client.update("session", () => "2");
  for (const value of ["old", "new"]) await client.set("name", value);
  expect((await client.get("name", { valueEncoding: "utf8" })).values).toEqual(["new"]);
  const unsupported = { code: "PROTOCOL_UNSUPPORTED" };
  await expect(client.putSiblings("k", [{ value: "v" }])).rejects.toMatchObject(unsupported);

  const second = await world.start("n2", { join: [old.address] });
  const statusIs = (expected) =>
    vi.waitFor(
      async () => {
        const direct = await second.client({ routing: "any" });
        expect(await direct.admin("status").finally(() => direct.close())).toMatchObject(expected);
      },
      { timeout: 120_000, interval: 100 },
    );
  await statusIs({
    clusterProtocol: 1,
    nodes: [{ version: "0.1.0" }, { version: releaseVersion }],
  });

  await old.close();
  const upgraded = await world.start("n1", { listen: old.address, partitions: 4 });
  await statusIs({ clusterProtocol: 2, transfers: 0 });
  expect((await client.get("session")).expiries[0]).toBeLessThan(Date.now() + 630_000);
  const oldClient = await owned(released.connect(old.address));
  expect(Buffer.from((await oldClient.get("session")).value).toString()).toBe("2");

  await expect(startReleased("n3", { join: [old.address] })).rejects.toMatchObject(unsupported);
  await upgraded.close();
  await expect(startReleased("n1")).rejects.toMatchObject({ code: "FORMAT_TOO_NEW" });
});

test("data of the released version moves to new addresses once no released node runs", async () => {
  const [a, b] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  const first = await startReleased("m1", { partitions: 4 });
  const oldClient = await owned(released.connect(first.address, { timeoutMs: 30_000 }));
  await oldClient.put("key", "value");
  const second = await startReleased("m2", { join: [first.address] });
  await second.close();
  await expect(world.start("m2", { listen: b, partitions: 4 })).rejects.toMatchObject({
    code: "IDENTITY_MISMATCH",
    message: expect.stringContaining("upgrade every member first"),
  });

  await first.close();
  await Promise.all([a, b].map((listen, i) => world.start(`m${i + 1}`, { listen, join: [a, b] })));
  const client = await owned(connect(b, { timeoutMs: 30_000 }));
  const expected = { protocol: 2, members: [{ address: a }, { address: b }] };
  await vi.waitFor(async () => expect(await client.admin("ring")).toMatchObject(expected), 60_000);
  expect(Buffer.from((await client.get("key")).value).toString()).toBe("value");
});
