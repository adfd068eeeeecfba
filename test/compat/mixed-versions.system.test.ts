/** Tests that the current build interoperates with the nodes and clients of every release. */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { afterAll, expect, onTestFinished, test, vi } from "vitest";
import { protocolVersionMax, releaseVersion } from "../../src/core/base/protocol-version.ts";
import { Context, connect, open } from "../../src/index.ts";
import { kvctlInProcess } from "../cli/run-kvctl.ts";
import { NodeFixture } from "../server/node-fixture.ts";
import { RespClient } from "../server/redis/resp-client.mjs";
import { timeouts } from "../support/timeouts.mjs";
import { waitFor } from "../support/wait-for.mjs";
import { Build } from "./build.mjs";
import { incrementWith } from "./increment.mjs";
import { freePorts } from "./ports.mjs";
import { releasedCheckout, releasedVersions, releases } from "./released.mjs";
import {
  checkHttpTransactionRefused,
  checkTransactionsRefused,
  checkTransactionsWork,
} from "./transactions.mjs";
import { checkWatchesRefused, checkWatchesWork } from "./watches.mjs";

const importRelease = (version) =>
  import(pathToFileURL(join(releasedCheckout(version), "dist/src/index.js")).href);
const libraries = {};
for (const version of releasedVersions) libraries[version] = await importRelease(version);
const released = libraries["0.1.0"];
const world = new NodeFixture();
afterAll(() => world.close());

async function owned(opening) {
  const opened = await opening;
  onTestFinished(() => opened.close());
  return opened;
}

const startReleased = (name, more, library = released) =>
  owned(library.startNode({ data: world.path(name), listen: "127.0.0.1:0", ...more }));

test("a cluster switches protocol when its last 0.1.0 node is upgraded", async () => {
  const old = await startReleased("n1", { partitions: 4 });
  const client = await owned(connect(old.address, { timeoutMs: 30_000 }));
  await client.put("session", "1", { ttlMs: 600_000 });
  await client.update("session", () => "2");
  for (const value of ["old", "new"]) await client.set("name", value);
  expect((await client.get("name", { valueEncoding: "utf8" })).values).toEqual(["new"]);
  const unsupported = { code: "PROTOCOL_UNSUPPORTED" };
  await expect(client.putSiblings("k", [{ value: "v" }])).rejects.toMatchObject(unsupported);
  const createConsistent = () => client.createBucket("locks", { consistent: true });
  await expect(createConsistent()).rejects.toMatchObject(unsupported);
  expect(await client.buckets()).toEqual([]);

  const second = await world.start("n2", { join: [old.address] });
  const statusIs = (expected) =>
    vi.waitFor(
      async () => {
        const direct = await second.client({ routing: "any" });
        expect(await direct.admin("status").finally(() => direct.close())).toMatchObject(expected);
      },
      { timeout: timeouts.waitMs, interval: 100 },
    );
  await statusIs({
    clusterProtocol: 1,
    nodes: [{ version: "0.1.0" }, { version: releaseVersion }],
  });
  await checkWatchesRefused(client);
  await checkTransactionsRefused(client);

  await old.close();
  const upgraded = await world.start("n1", { listen: old.address, partitions: 4 });
  await statusIs({ clusterProtocol: protocolVersionMax, transfers: 0 });
  expect((await client.get("session")).expiries[0]).toBeLessThan(Date.now() + 630_000);
  // The client refuses the call until it receives the new ring. Any other error fails the test.
  const isCreated = () =>
    createConsistent().then(
      () => true,
      (error) => void expect(error).toMatchObject(unsupported),
    );
  await waitFor("the client to learn of the upgrade", isCreated);
  const oldClient = await owned(released.connect(old.address));
  expect(Buffer.from((await oldClient.get("session")).value).toString()).toBe("2");
  await checkWatchesWork(client, oldClient);

  await expect(startReleased("n3", { join: [old.address] })).rejects.toMatchObject(unsupported);
  await upgraded.close();
  await expect(startReleased("n1")).rejects.toMatchObject({ code: "FORMAT_TOO_NEW" });
});

test.each(releasedVersions)(
  "a client of %s counts beside a current one, and uses a consistent bucket",
  async (version) => {
    const node = await world.start(`updates-${version}`, { partitions: 4, n: 1, r: 1, w: 1 });
    const old = await owned(libraries[version].connect(node.address, { timeoutMs: 30_000 }));
    const current = await owned(connect(node.address, { timeoutMs: 30_000 }));
    await current.createBucket("hits", { resolver: "counter" });
    await Promise.all(
      [old, current].map(async (client) => {
        for (let count = 0; count < 10; count++)
          await incrementWith(libraries[version], client.bucket("hits"), "home");
      }),
    );
    expect(await current.bucket("hits").getNumber("home")).toBe(20);

    await current.createBucket("locks", { consistent: true });
    const locks = old.bucket("locks");
    await locks.put("key", "first");
    const { context } = await locks.get("key");
    await locks.put("key", "second", { context });
    await expect(locks.put("key", "stale", { context })).rejects.toThrow();
    expect((await locks.get("key")).values.map((one) => Buffer.from(one).toString())).toEqual([
      "second",
    ]);
  },
);

test("data of 0.1.0 moves to new addresses once no 0.1.0 node runs", async () => {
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
  const expected = { protocol: protocolVersionMax, members: [{ address: a }, { address: b }] };
  await vi.waitFor(
    async () => expect(await client.admin("ring")).toMatchObject(expected),
    timeouts.waitMs,
  );
  expect(Buffer.from((await client.get("key")).value).toString()).toBe("value");
});

test.each(releasedVersions.slice(1))(
  "a node and a client of %s share data with current ones, also after a rollback",
  async (version) => {
    const library = libraries[version];
    const old = await startReleased(`${version}-1`, { partitions: 4 }, library);
    const current = await world.start(`${version}-2`, { join: [old.address] });
    // Routing mode "any" makes the node of the other version coordinate each client's requests.
    const options = { timeoutMs: 30_000, routing: "any", valueEncoding: "utf8" };
    const oldClient = await owned(library.connect(current.address, options));
    const newClient = await owned(connect(old.address, options));
    const expected = {
      clusterProtocol: releases[version].protocol,
      transfers: 0,
      nodes: [{ version }, { version: releaseVersion }],
    };
    await expect.poll(() => oldClient.admin("status")).toMatchObject(expected);

    await oldClient.createBucket("counters", { resolver: "counter" });
    for (const [index, [writer, reader, writerContext]] of [
      [oldClient, newClient, library.Context],
      [newClient, oldClient, Context],
    ].entries()) {
      await writer.set("name", `value ${index}`, { ttlMs: 600_000 });
      const { values, context, expiries } = await reader.get("name");
      expect(values).toEqual([`value ${index}`]);
      expect(expiries[0]).toBeLessThan(Date.now() + 630_000);
      await writer.put("name", "next", { context: writerContext.parse(String(context)) });
      expect((await reader.get("name")).values).toEqual(["next"]);
      await writer.putSiblings(`siblings/${index}`, [{ value: "a" }, { value: "b" }]);
      expect((await reader.get(`siblings/${index}`)).values.toSorted()).toEqual(["a", "b"]);
      await reader.delete(`siblings/${index}`);
      expect(await writer.bucket("counters").increment("hits")).toBe(index + 1);
    }

    await current.close();
    await startReleased(`${version}-2`, { listen: current.address }, library);
    await expect.poll(() => newClient.get("name", { r: 2 })).toMatchObject({ values: ["next"] });
    expect(await newClient.bucket("counters").increment("hits")).toBe(3);
    const keys = [];
    for await (const key of newClient.keys({ keyEncoding: "utf8" })) keys.push(key);
    expect(keys).toEqual(["name"]);
  },
);

test("consistent keys and Redis values work in a cluster with a 0.3.0 node, and after its upgrade", async () => {
  const library = libraries["0.3.0"];
  const settings = { partitions: 8, n: 2, redis: "127.0.0.1:0" };
  const old = await startReleased("leaders-1", settings, library);
  const current = await world.start("leaders-2", { ...settings, join: [old.address] });
  await current.joined;
  const options = { timeoutMs: 30_000, routing: "any", valueEncoding: "utf8" };
  const oldClient = await owned(library.connect(current.address, options));
  const newClient = await owned(connect(old.address, options));
  const pollStatus = () => expect.poll(() => oldClient.admin("status"));
  await pollStatus().toMatchObject({ clusterProtocol: 3, transfers: 0 });
  await newClient.createBucket("locks", { consistent: true });

  // With 16 keys in 8 partitions, each node leads some of them.
  const keys = Array.from({ length: 16 }, (_, index) => `key ${index}`);
  let count = 0;
  const incrementEachKey = async (nodes) => {
    for (const [index, client] of [oldClient, newClient].entries()) {
      count += 1;
      const locks = client.bucket("locks");
      const redis = await owned(RespClient.connect(nodes[index].redisUrl));
      for (const key of keys) {
        expect(await locks.increment(key)).toBe(count);
        await expect(locks.set(key, "0", { ifAbsent: true })).rejects.toMatchObject({
          code: "PRECONDITION_FAILED",
        });
        await locks.set(key, String(count), { ifVersion: (await locks.get(key)).version });
        expect(await redis.call("RPUSH", key, count)).toBe(count);
      }
      const listed = [];
      for await (const key of locks.keys({ keyEncoding: "utf8" })) listed.push(key);
      expect(listed.toSorted()).toEqual(keys.toSorted());
    }
  };
  await incrementEachKey([old, current]);
  const redis = await owned(RespClient.connect(current.redisUrl));
  const sha1 = await redis.call("SCRIPT", "LOAD", "return 1");
  expect(await redis.call("SCRIPT", "EXISTS", sha1, "0".repeat(40))).toEqual([1, 0]);
  for (const argv of [
    ["SORT", "a"],
    ["RENAME", "a", "a"],
    ["MSET", "a", 1, "b", 2],
    ["WATCH", "a", "b"],
  ])
    expect((await redis.call(...argv)).text).toMatch(
      /^(?:ERR|REFUSED) PROTOCOL_UNSUPPORTED applied=no/,
    );
  const script = ["EVAL", "redis.call('publish', 'c', 'm')", 0];
  for (const argv of [["SUBSCRIBE", "c"], ["PUBLISH", "c", "m"], ["PUBSUB", "NUMPAT"], script])
    expect((await redis.call(...argv)).text).toMatch(
      /^(?:ERR|REFUSED) PROTOCOL_UNSUPPORTED applied=no/,
    );

  // The 0.3.0 node must accept the context that the current node gives a 0.2.0 client.
  const oldest = await owned(libraries["0.2.0"].connect(current.address, options));
  const { context } = await oldest.bucket("locks").get(keys[0]);
  await newClient
    .bucket("locks")
    .put(keys[0], String(count), { context: Context.parse(`${context}`) });

  await old.close();
  const upgraded = await world.start("leaders-1", { ...settings, listen: old.address });
  await pollStatus().toMatchObject({ clusterProtocol: protocolVersionMax, missingLinks: [] });
  await incrementEachKey([upgraded, current]);
  const upgradedRedis = await owned(RespClient.connect(upgraded.redisUrl));
  expect(await upgradedRedis.call("EVALSHA", sha1, 0)).toBe(1);
  await redis.call("SUBSCRIBE", "c");
  expect(await upgradedRedis.call("PUBLISH", "c", "m")).toBe(1);
});

test("watches are refused until the last 0.3.0 node is upgraded", async () => {
  const library = libraries["0.3.0"];
  const settings = { partitions: 4, n: 2 };
  const old = await startReleased("watches-1", settings, library);
  const current = await world.start("watches-2", { ...settings, join: [old.address] });
  await current.joined;
  const options = { timeoutMs: 30_000, routing: "any" };
  const clients = [];
  for (const { address } of [old, current]) {
    clients.push(await owned(connect(address, options)));
    await checkWatchesRefused(clients.at(-1));
    const { stdout, stderr } = await kvctlInProcess(["-e", address, "watch", "key"]);
    expect(stdout + stderr).toMatch(/^kvctl: a watch .*upgrade.*\(PROTOCOL_UNSUPPORTED\)/);
  }
  const response = await fetch(`http://${current.address}/v1/watch?key=key`);
  expect(await response.json()).toMatchObject({ code: "PROTOCOL_UNSUPPORTED" });

  await old.close();
  await world.start("watches-1", { ...settings, listen: old.address });
  const oldClient = await owned(library.connect(current.address, options));
  await expect
    .poll(() => oldClient.admin("status"))
    .toMatchObject({ clusterProtocol: protocolVersionMax, transfers: 0, missingLinks: [] });
  for (const client of clients) await checkWatchesWork(client, oldClient);
});

test("transactions start after the last upgrade from 0.3.0, in a bucket that it created", async () => {
  const library = libraries["0.3.0"];
  const settings = { partitions: 4, n: 2 };
  const old = await startReleased("atomic-1", settings, library);
  const options = { timeoutMs: 30_000 };
  const oldClient = await owned(library.connect(old.address, options));
  await oldClient.createBucket("accounts", { consistent: true });
  const current = await world.start("atomic-2", { ...settings, join: [old.address] });
  await current.joined;
  const bucket = (await owned(connect(current.address, options))).bucket("accounts");
  await checkTransactionsRefused(bucket);
  await checkHttpTransactionRefused(current.address, "accounts");

  await old.close();
  await world.start("atomic-1", { ...settings, listen: old.address });
  await expect
    .poll(() => oldClient.admin("status"))
    .toMatchObject({ clusterProtocol: protocolVersionMax, transfers: 0, missingLinks: [] });
  await checkTransactionsWork(bucket, oldClient.bucket("accounts"));
});

test("transactions, watches and scripts work beside a 0.4.0 node, and after its upgrade", async () => {
  const library = libraries["0.4.0"];
  const settings = { partitions: 4, n: 2, redis: "127.0.0.1:0" };
  const old = await startReleased("protocol-4-1", settings, library);
  const current = await world.start("protocol-4-2", { ...settings, join: [old.address] });
  await current.joined;
  const options = { timeoutMs: 30_000, routing: "any" };
  const oldClient = await owned(library.connect(current.address, options));
  const newClient = await owned(connect(old.address, options));
  await oldClient.createBucket("accounts", { consistent: true });
  const check = async (clusterProtocol, nodes) => {
    await expect
      .poll(() => oldClient.admin("status"))
      .toMatchObject({ clusterProtocol, transfers: 0, missingLinks: [] });
    const clients = [oldClient, newClient];
    const redis = await Promise.all(nodes.map((node) => owned(RespClient.connect(node.redisUrl))));
    for (const [index, client] of clients.entries()) {
      const other = 1 - index;
      await checkTransactionsWork(client.bucket("accounts"), clients[other].bucket("accounts"));
      await checkWatchesWork(client, clients[other]);
      const number = 10 * clusterProtocol + index;
      const sha1 = await redis[index].call("SCRIPT", "LOAD", `return ${number}`);
      expect(await redis[other].call("EVALSHA", sha1, 0)).toBe(number);
    }
    const large = "x".repeat((1 << 20) + 1);
    const refusal = {
      type: "-",
      text: expect.stringMatching(/^(?:ERR|REFUSED) VALUE_TOO_LARGE applied=no/),
    };
    const script = ["EVAL", "return redis.call('publish', 'c', ARGV[1])", 1, "k", large];
    for (const argv of [["PUBLISH", "c", large], script])
      expect(await redis[1].call(...argv)).toEqual(clusterProtocol === 4 ? refusal : 0);
  };
  await check(4, [old, current]);

  await old.close();
  const upgraded = await world.start("protocol-4-1", { ...settings, listen: old.address });
  await check(protocolVersionMax, [upgraded, current]);
});

test.each(["0.4.0", "0.5.0", "0.6.0"])(
  "counters stay exact beside a %s node, and after its upgrade",
  async (version) => {
    const library = libraries[version];
    const settings = { partitions: 4, n: 2, r: 2, w: 2 };
    const old = await startReleased(`counters-${version}-1`, settings, library);
    const current = await world.start(`counters-${version}-2`, {
      ...settings,
      join: [old.address],
    });
    await current.joined;
    const options = { timeoutMs: 30_000, routing: "any" };
    const clients = [
      await owned(library.connect(current.address, options)),
      await owned(connect(old.address, options)),
    ];
    // Each reset returns the total that it leaves.
    const resets = {
      set: (client, key) => client.set(key, "10").then(() => 10),
      delete: (client, key) => client.delete(key).then(() => 0),
      update: (client, key) => client.update(key, () => "20").then(() => 20),
    };
    const totals = new Map();
    const changeEachCounter = async (clusterProtocol) => {
      await expect
        .poll(() => clients[0].admin("status"))
        .toMatchObject({ clusterProtocol, transfers: 0, missingLinks: [] });
      for (const [index, client] of clients.entries()) {
        for (const [name, reset] of Object.entries(resets)) {
          const [key, other] = [`${name} ${index}`, clients[1 - index]];
          expect(await other.increment(key, 100), key).toBe((totals.get(key) ?? 0) + 100);
          totals.set(key, (await reset(client, key)) + 2);
          await Promise.all(clients.map((one) => one.increment(key)));
          for (const one of clients) expect(await one.getNumber(key), key).toBe(totals.get(key));
        }
      }
    };
    await changeEachCounter(releases[version].protocol);

    await old.close();
    await world.start(`counters-${version}-1`, { ...settings, listen: old.address });
    await changeEachCounter(protocolVersionMax);
  },
);

test("patches start after the last upgrade from 0.5.0, and its client reads the object", async () => {
  const library = libraries["0.5.0"];
  const settings = { partitions: 4, n: 2, r: 2, w: 2 };
  const old = await startReleased("patches-1", settings, library);
  const current = await world.start("patches-2", { ...settings, join: [old.address] });
  await current.joined;
  const options = { timeoutMs: 30_000, valueEncoding: "json" };
  const oldClient = await owned(library.connect(current.address, options));
  const newClient = await owned(connect(current.address, options));
  await oldClient.set("cart", { book: 1, pen: 1 });
  const refusal = { code: "PROTOCOL_UNSUPPORTED" };
  await expect(newClient.patch("cart", { lamp: 1 })).rejects.toMatchObject(refusal);

  await old.close();
  await world.start("patches-1", { ...settings, listen: old.address });
  await expect
    .poll(() => oldClient.admin("status"))
    .toMatchObject({ clusterProtocol: protocolVersionMax, transfers: 0, missingLinks: [] });
  const upgradedClient = await owned(connect(current.address, options));
  await upgradedClient.patch("cart", { lamp: 2, book: null });
  expect((await oldClient.get("cart")).values).toEqual([{ lamp: 2, pen: 1 }]);
  const scanned = [];
  for await (const [, { values }] of oldClient.scan()) scanned.push(...values);
  expect(scanned).toEqual([{ lamp: 2, pen: 1 }]);
  await oldClient.set("cart", { mug: 1 });
  expect((await upgradedClient.get("cart")).values).toEqual([{ mug: 1 }]);
});

test("open of 0.5.0 refuses an upgraded directory, and its kvctl restores a backup of it", async () => {
  const library = libraries["0.5.0"];
  const [upgraded, restored, file] = ["open", "open-restored", "open.backup"].map((name) =>
    world.path(name),
  );
  {
    await using db = await library.open(upgraded);
    await db.set("before", { release: 5 });
    await db.client.bucket("ordinary").increment("hits", 100);
  }
  {
    await using db = await open(upgraded);
    await expect
      .poll(() => db.client.admin("status"))
      .toMatchObject({ clusterProtocol: protocolVersionMax });
    await db.set("after", { release: 6 });
    await db.client.bucket("ordinary").delete("hits");
    await db.client.bucket("ordinary").increment("hits", 2);
  }
  await expect(library.open(upgraded)).rejects.toMatchObject({ code: "FORMAT_TOO_NEW" });

  expect(await kvctlInProcess(["--db", upgraded, "backup", "create", file])).toMatchObject({
    code: 0,
  });
  await (await library.open(restored)).close();
  await new Build(releasedCheckout("0.5.0")).output(["--db", restored, "backup", "restore", file]);
  await using db = await library.open(restored);
  const found = await db.getMany(["before", "after"]);
  expect(found.map(({ value }) => value)).toEqual([{ release: 5 }, { release: 6 }]);
  expect(await db.client.bucket("ordinary").increment("hits")).toBe(3);
});

test("patches and idempotent writes work beside a 0.6.0 node, and after a rollback to 0.6.0", async () => {
  const library = libraries["0.6.0"];
  const settings = { partitions: 4, n: 2, r: 2, w: 2 };
  const old = await startReleased("protocol-6-1", settings, library);
  const current = await world.start("protocol-6-2", { ...settings, join: [old.address] });
  await current.joined;
  const options = { timeoutMs: 30_000, routing: "any", valueEncoding: "json" };
  const oldClient = await owned(library.connect(current.address, options));
  const newClient = await owned(connect(old.address, options));
  await oldClient.createBucket("orders", { consistent: true });
  const expectedCart = {};
  let sales = 0;
  /** Sends each request to one node, and repeats it to the other. */
  const check = async (step, versions) => {
    await expect
      .poll(() => newClient.admin("status"))
      .toMatchObject({
        transfers: 0,
        missingLinks: [],
        nodes: versions.map((version) => ({ version, live: true })),
      });
    const addresses = [old.address, current.address];
    for (const [index, client] of [oldClient, newClient].entries()) {
      const name = `${step} ${index}`;
      await client.patch("cart", { [name]: 1, removed: 1 });
      await client.patch("cart", { removed: null });
      expectedCart[name] = 1;
      for (const reader of [oldClient, newClient])
        expect((await reader.get("cart")).values).toEqual([expectedCart]);
      sales += 1;
      for (const address of [addresses[index], addresses[1 - index]]) {
        const response = await fetch(
          `http://${address}/v1/kv/sales?bucket=orders&timeoutMs=30000`,
          {
            method: "POST",
            headers: {
              "Content-Type": "application/json",
              "Idempotency-Key": name,
              Connection: "close",
            },
            body: JSON.stringify({ increment: 1 }),
          },
        );
        expect(await response.json()).toEqual({ value: sales });
      }
    }
  };
  await check("mixed", ["0.6.0", releaseVersion]);

  await old.close();
  const upgraded = await world.start("protocol-6-1", { ...settings, listen: old.address });
  await check("upgraded", [releaseVersion, releaseVersion]);

  await upgraded.close();
  await startReleased("protocol-6-1", { ...settings, listen: old.address }, library);
  await check("rolled back", ["0.6.0", releaseVersion]);
});

test("open of 0.6.0 reads a directory that the current build has written", async () => {
  const library = libraries["0.6.0"];
  const directory = world.path("open-rollback");
  const options = { valueEncoding: "structured" };
  const team = { name: "a", founded: new Date(0), members: new Set() };
  team.members.add({ team });
  {
    await using db = await library.open(directory, options);
    await db.set("cart", { book: 1 });
  }
  {
    await using db = await open(directory, options);
    await db.patch("cart", { pen: 2n });
    await db.set("team", team);
  }
  await using db = await library.open(directory, options);
  expect((await db.get("cart")).value).toEqual({ book: 1, pen: 2n });
  const { value } = await db.get("team");
  expect(value).toMatchObject({ name: "a", founded: new Date(0) });
  expect([...value.members][0].team.members).toBe(value.members);
});

test("kvctl backs up, drops and restores on a 0.2.0 node, which cannot audit these jobs", async () => {
  const old = await startReleased("jobs", { partitions: 4, n: 1 }, libraries["0.2.0"]);
  const run = (...args) => kvctlInProcess(["-e", old.address, ...args]);
  const file = world.path("jobs.backup");
  await run("put", "key", "value", "--bucket", "drafts");
  for (const args of [
    ["backup", "create", file],
    ["bucket", "drop", "drafts", "--yes"],
    ["backup", "restore", file],
  ])
    expect(await run(...args)).toMatchObject({ code: 0, stderr: "" });
  expect(await run("get", "key", "--bucket", "drafts")).toMatchObject({ stdout: "value" });
});

test("a bucket name that starts with U+FEFF stays separate after an upgrade with a hint", async () => {
  const library = libraries["0.2.0"];
  const first = await startReleased("bom-1", { partitions: 4, n: 2 }, library);
  const start = { listen: first.address, partitions: 4, n: 2 };
  const second = await startReleased("bom-2", { join: [first.address] }, library);
  const restart = { listen: second.address, join: [first.address] };
  const client = await owned(connect(first.address, { timeoutMs: 30_000, valueEncoding: "utf8" }));
  const pollStatus = () => expect.poll(() => client.admin("status"));
  const scanValues = async (bucket) => {
    const values = [];
    for await (const [, found] of client.bucket(bucket).scan()) values.push(...found.values);
    return values;
  };
  await pollStatus().toMatchObject({ transfers: 0 });
  await client.bucket("orders").put("k1", "plain", { w: 2 });
  // This write is also a hint if the first node has not yet seen the second one as up.
  await pollStatus().toMatchObject({ hintsPending: 0 });
  await second.close();
  await client.bucket("\ufefforders").put("k1", "marked", { w: 1 });
  await pollStatus().toMatchObject({ hintsPending: 1 });
  // Release 0.2.0 delivers the hint under the name "orders", and then fails to delete it.
  const receiver = await startReleased("bom-2", restart, library);
  const direct = await owned(receiver.client({ routing: "any" }));
  const stats = () => direct.admin("stats");
  await expect.poll(stats).toMatchObject({ sent: { "hints-reply": expect.any(Number) } });

  await Promise.all([first.close(), receiver.close()]);
  await Promise.all([world.start("bom-1", start), world.start("bom-2", restart)]);
  await pollStatus().toMatchObject({ hintsPending: 0, underReplicated: 0 });
  expect(await scanValues("orders")).toEqual(["plain"]);
  expect(await scanValues("\ufefforders")).toEqual(["marked"]);
  expect(await client.bucket("\ufefforders").clear()).toBe(1);
  expect(await scanValues("orders")).toEqual(["plain"]);
});

test.each(releasedVersions.slice(1))(
  "createBucket compares only the given properties at a node of %s",
  async (version) => {
    const node = await startReleased(`given-${version}`, { partitions: 4 }, libraries[version]);
    const client = await owned(connect(node.address, { timeoutMs: 30_000 }));
    await client.createBucket("cache", { resolver: "lww", ttlMs: 60_000 });
    await client.createBucket("cache", { resolver: "lww" });
    const other = client.createBucket("cache", { resolver: "union" });
    await expect(other).rejects.toMatchObject({ code: "BUCKET_EXISTS" });
  },
);
