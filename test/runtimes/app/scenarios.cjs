/**
 * Scenarios that every runtime and test runner must pass. Each takes the package's exports and an
 * empty directory. This file is CommonJS so that Jest can load it.
 */
const assert = require("node:assert/strict");
const { once } = require("node:events");
const { mkdtempSync, rmSync } = require("node:fs");
const { createServer } = require("node:net");
const { get } = require("node:http");
const { tmpdir } = require("node:os");
const { join } = require("node:path");
const { text: readText } = require("node:stream/consumers");
const { runInNewContext } = require("node:vm");

const text = (bytes) => Buffer.from(bytes).toString();
const foreignBytes = (string) => runInNewContext("Uint8Array").from(Buffer.from(string));

async function engine({ main, engine: { openEngine, EngineError } }, directory) {
  assert.equal(main.EngineError, EngineError);
  for (const compression of ["auto", "deflate"]) {
    const db = await openEngine(directory, { compression });
    await assert.rejects(main.openEngine(directory), { code: "LOCKED" });
    for (const value of ["first", "second"]) {
      await Promise.all(Array.from({ length: 500 }, (_, i) => db.put(`key-${i}`, value)));
      await db.put(foreignBytes("key-0"), foreignBytes(value), { sync: true });
      await db.flush();
    }
    await db.compact();
    assert.ok(db.stats().flushes > 0 && db.stats().compactions > 0);
    const values = [];
    for await (const [, value] of db.scan()) values.push(text(value));
    assert.deepEqual(values, Array(500).fill("second"));
    await db.close();
  }
  assert.equal((await main.verifyEngine(directory)).problems.length, 0);
  await main.salvageEngine(directory);
  await main.destroyEngine(directory);
}

async function level({ level: { EverwriteLevel } }, directory) {
  const db = new EverwriteLevel(directory);
  await db.put("a", "1");
  const nested = db.sublevel("outer").sublevel("inner", { valueEncoding: "json" });
  await nested.put("b", { n: 2 });
  assert.equal((await nested.get("b")).n, 2);
  assert.deepEqual(await db.keys().all(), ["!outer!!inner!b", "a"]);
  await db.close();
}

async function cluster({ main: { startNode, connect } }, directory) {
  const start = (name, seeds) =>
    startNode({
      data: join(directory, name),
      listen: "127.0.0.1:0",
      join: seeds,
      logLevel: "error",
    });
  const first = await start("first", []);
  const second = await start("second", [first.address]);
  const client = await connect(second.address);
  for (const value of ["small", "large".repeat(100_000)]) {
    await client.update("key", () => foreignBytes(value));
    assert.equal(text((await client.get("key")).value), value);
  }
  const metrics = await httpGet(`http://${second.address}/metrics`);
  assert.match(metrics, /^everwrite_ready 1$/m);
  await client.close();
  await Promise.all([first.close(), second.close()]);
}

async function connectErrors({ main: { connect, isClusterError } }) {
  const silent = createServer((socket) => socket.on("error", () => {}).resume());
  await once(silent.listen(0, "127.0.0.1"), "listening");
  const address = `127.0.0.1:${silent.address().port}`;
  await assert.rejects(connect(address, { timeoutMs: 100 }), (error) => isClusterError(error));
  await assert.rejects(connect(address, { tls: { ca: foreignBytes("x") } }), /contains no PEM/);
  silent.close();
}

/** Checks that a fake clock expires the engine's keys but leaves a running node's keys alone. */
async function expiry({ main }, directory, fakeTimers) {
  const db = await main.openEngine(join(directory, "engine"));
  const data = join(directory, "node");
  const node = await main.startNode({ data, listen: "127.0.0.1:0", logLevel: "silent" });
  const client = await node.client();
  // Replace the fakes while everything is open.
  fakeTimers.uninstall();
  fakeTimers.install();
  for (const store of [db, client]) await store.put("key", "value", { ttlMs: 3_600_000 });
  assert.equal(text(await db.get("key")), "value");
  fakeTimers.advance(30 * 86_400_000);
  assert.equal(await db.get("key"), undefined);
  assert.equal(text((await client.get("key")).value), "value");
  for (const resource of [db, client, node]) await resource.close();
}

/** Returns a response body. Unlike `fetch`, node:http does not depend on the global timers. */
function httpGet(url) {
  return new Promise((resolve, reject) => {
    get(url, { agent: false }, (response) => resolve(readText(response))).on("error", reject);
  });
}

async function inTemporaryDirectory(run) {
  const directory = mkdtempSync(join(tmpdir(), "everwrite-runtimes-"));
  try {
    await run(directory);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

const scenarios = [engine, level, cluster, connectErrors];

/** Registers the scenarios. FAKE_TIMERS is "off", or "before" or "after" loading the package. */
function defineTests(test, load, fakeTimers) {
  const when = process.env.FAKE_TIMERS;
  for (const scenario of when === "off" ? scenarios : [...scenarios, expiry]) {
    test(scenario.name, async () => {
      if (when === "before") fakeTimers.install();
      const api = {
        main: await load("everwrite"),
        engine: await load("everwrite/engine"),
        level: await load("everwrite/level"),
      };
      if (when === "after") fakeTimers.install();
      try {
        await inTemporaryDirectory((directory) => scenario(api, directory, fakeTimers));
      } finally {
        fakeTimers.uninstall();
      }
    });
  }
}

module.exports = { defineTests, inTemporaryDirectory, scenarios };
