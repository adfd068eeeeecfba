/**
 * Scenarios that change process-wide state, run against the built package in an empty directory:
 * `node process-state.mjs SCENARIO [ARGUMENT]`. See test/process-state.system.test.ts.
 */

import assert from "node:assert/strict";
import { closeSync, mkdirSync, openSync, readdirSync, readlinkSync, renameSync } from "node:fs";
import { join } from "node:path";
import * as engine from "../../dist/native-free-engine/index.js";
import { EverwriteLevel } from "../../dist/native-free-engine/level.js";
import * as everwrite from "../../dist/src/index.js";
import { execFileSync } from "./blocking-spawn.mjs";

const nodeConfig = { data: "n1", listen: "127.0.0.1:0", n: 1, partitions: 2, memtableBytes: 65536 };
const value = "v".repeat(20_000);

/** Opens files until the process reaches its descriptor limit. Adds the descriptors to `held`. */
function exhaust(held) {
  try {
    for (;;) held.push(openSync("/dev/null", "r"));
  } catch (error) {
    assert.equal(error.code, "EMFILE");
  }
}

/**
 * Writes 16 keys while only `spare` file descriptors are free, then releases the other descriptors
 * and writes 24 more. Returns whether each write was acknowledged.
 */
async function writeThroughShortage(put, spare) {
  const held = [];
  const acknowledged = [];
  exhaust(held);
  for (const descriptor of held.splice(0, spare)) closeSync(descriptor);
  for (let i = 0; i < 16; i++) {
    if (spare === 0) exhaust(held);
    acknowledged[i] = await put(`k${i}`).then(
      () => true,
      () => false,
    );
  }
  if (spare === 0) assert(acknowledged.includes(false));
  for (const descriptor of held) closeSync(descriptor);
  for (let i = 16; i < 40; i++) acknowledged[i] = await put(`k${i}`).then(() => true);
  return acknowledged;
}

async function checkTransfers(read, { isAligned = true } = {}) {
  const results = await read();
  const expected = results.map((bytes) => [...bytes]);
  for (const [i, bytes] of results.entries()) {
    if (isAligned) assert.equal(bytes.byteOffset % 8, 0);
    assert.deepEqual([...bytes], expected[i]);
    try {
      structuredClone(bytes, { transfer: [bytes.buffer] });
    } catch (error) {
      assert.equal(error.name, "DataCloneError");
    }
  }
  assert.deepEqual(
    (await read()).map((bytes) => [...bytes]),
    expected,
  );
}

async function collect(entries) {
  const all = [];
  for await (const entry of entries) all.push(entry);
  return all;
}

function openDataFiles() {
  return readdirSync("/proc/self/fd").filter((name) => {
    try {
      return /\.(sst|blob)$/.test(readlinkSync(`/proc/self/fd/${name}`));
    } catch {
      return false;
    }
  }).length;
}

const scenarios = {
  async chdir() {
    for (const name of ["a", "b"]) mkdirSync(name);
    process.chdir("b");
    const inA = (call) => {
      process.chdir("../a");
      const result = call();
      process.chdir("../b");
      return result;
    };
    for (const api of [engine, everwrite]) {
      const db = await inA(() => api.openEngine("db"));
      await db.put("k", "v");
      await inA(() => db.checkpoint("copy"));
      await db.flush();
      await db.close();
      assert.deepEqual((await inA(() => api.verifyEngine("copy"))).problems, []);
      await inA(() => api.salvageEngine("db"));
      for (const name of ["db", "copy"]) await inA(() => api.destroyEngine(name));
      assert.deepEqual(readdirSync("../a"), []);
    }
    const level = inA(() => new EverwriteLevel("level"));
    await inA(() => level.checkpoint("copy"));
    await level.close();
    await level.open();
    await level.close();
    const node = await inA(() => everwrite.startNode(nodeConfig));
    const client = await node.client();
    for (let i = 0; i < 10; i++) await client.put(`k${i}`, value);
    await client.close();
    await node.close();
    assert.deepEqual(readdirSync("."), []);
  },

  async transfer() {
    const keys = ["0", "3", "101", "5001", "5002", "70000"];
    const fill = (db) => Promise.all(keys.map((key) => db.put(key, Buffer.alloc(+key, key))));
    const db = await engine.openEngine("db");
    await fill(db);
    const read = async () => [
      ...keys.map((key) => db.getSync(key)),
      ...(await db.getMany(keys)),
      ...(await collect(db.scan({ values: false, reverse: true }))).flat(),
    ];
    const scan = async () => (await collect(db.scan())).flat();
    await checkTransfers(read);
    await checkTransfers(scan, { isAligned: false });
    await db.flush();
    await checkTransfers(read);
    await checkTransfers(scan, { isAligned: false });
    await db.close();
    for (const encoding of ["view", "buffer"]) {
      const level = new EverwriteLevel("db", { keyEncoding: encoding, valueEncoding: encoding });
      await checkTransfers(async () => [
        ...(await level.getMany(keys)),
        ...(await level.iterator().all()).flat(),
      ]);
      await level.close();
    }
    const node = await everwrite.startNode(nodeConfig);
    const client = await node.client();
    await fill(client);
    await checkTransfers(async () => [
      ...(await Promise.all(keys.map((key) => client.get(key)))).map((found) => found.value),
      ...(await collect(client.scan())).flatMap(([key, found]) => [
        key,
        found.value,
        found.context.bytes,
      ]),
    ]);
    await client.close();
    await node.close();
  },

  async shortage(spare, mode) {
    const db = await engine.openEngine("db", { memtableBytes: 65536, workers: mode !== "inline" });
    const acknowledged = await writeThroughShortage(
      (key) => db.put(key, value, { sync: true }),
      +spare,
    );
    await db.flush();
    await db.close();
    const reopened = await engine.openEngine("db");
    assert.deepEqual(
      acknowledged.map((_, i) => reopened.getSync(`k${i}`) !== undefined),
      acknowledged,
    );
    await reopened.close();
  },

  async closeInShortage() {
    const db = await engine.openEngine("db");
    exhaust([]);
    await Promise.all([
      assert.rejects(db.put("k", "v"), { code: "IO", applied: "no" }),
      db.close(),
    ]);
  },

  async nodeShortage() {
    const node = await everwrite.startNode(nodeConfig);
    const client = await node.client();
    await client.put("first", "1");
    const acknowledged = await writeThroughShortage((key) => client.put(key, value), 0);
    for (const [i, isStored] of acknowledged.entries()) {
      if (isStored) assert.equal((await client.get(`k${i}`)).value.length, value.length);
    }
    await client.close();
    await node.close();
  },

  async reloadInShortage() {
    const kvctl = join(import.meta.dirname, "../../dist/bin/kvctl.js");
    const [revoked, token] = ["tokens", "next"].map((file) => {
      const args = [kvctl, "token", "create", "--role", "admin", "--token-file", file];
      return execFileSync(process.execPath, args, { encoding: "utf8" }).trim();
    });
    const node = await everwrite.startNode({ ...nodeConfig, tokenFile: "tokens" });
    const held = [];
    exhaust(held);
    renameSync("next", "tokens");
    process.chdir("n1");
    node.reload();
    for (const descriptor of held) closeSync(descriptor);
    node.reload();
    await (await node.client({ token })).close();
    await assert.rejects(node.client({ token: revoked }));
    await node.close();
  },

  async manyTables(limit) {
    const db = new EverwriteLevel("db", { writeBufferSize: 32768, maxOpenFiles: +limit });
    const keys = Array.from({ length: 120 }, (_, i) => `k${1000 + i}`);
    for (const key of keys) await db.put(key, value);
    for (const key of keys) assert.equal(await db.get(key), value);
    await db.close();
    assert(readdirSync("db").length > 64);
    await db.open({ readOnly: true });
    for (const found of await Promise.all(keys.map((key) => db.get(key))))
      assert.equal(found, value);
    assert.deepEqual(await db.keys().all(), keys);
    if (+limit < 64) assert(openDataFiles() <= limit - 10);
    await db.close();
  },

  async flush() {
    const db = await engine.openEngine("db");
    await db.put("k", "v");
    await db.flush();
    assert.equal(db.stats().flushes, 1);
    await db.close();
  },

  async multithreading() {
    const db = await engine.openEngine("db");
    const { cause } = await new EverwriteLevel("db", { multithreading: true })
      .open()
      .catch((error) => error);
    assert.equal(cause.code, "LEVEL_LOCKED");
    assert.match(cause.message, /multithreading option is not supported/);
    await db.close();
  },
};

await scenarios[process.argv[2]](...process.argv.slice(3));
console.log("ok");
