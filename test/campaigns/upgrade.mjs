/**
 * `npm run campaign -- upgrade [VERSION...]` tests a rolling upgrade of three nodes from each
 * given release (default: all), under load from old and new clients. It also rolls one node back,
 * and verifies every acknowledged write. From 0.3.0, the load includes a consistent bucket and
 * Redis values. From 0.4.0, it includes transactions, watches, and ordinary counters that are
 * set, deleted and expired.
 */
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { appendFileSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Build, waitForConvergence } from "../compat/build.mjs";
import { incrementWith } from "../compat/increment.mjs";
import { freePorts } from "../compat/ports.mjs";
import { buildReleased, releasedVersions, releases } from "../compat/released.mjs";
import {
  checkHttpTransactionRefused,
  checkTransactionsRefused,
  checkTransactionsWork,
} from "../compat/transactions.mjs";
import { checkWatchesRefused, checkWatchesWork } from "../compat/watches.mjs";
import { waitFor } from "../support/wait-for.mjs";
import { expiryTimes, UpgradeLoad } from "./checked-load.mjs";
import { ConsistentLoad } from "./consistent-load.mjs";
import { CounterLoad } from "./counter-load.mjs";
import { TransactionLoad } from "./transaction-load.mjs";

const versions = process.argv.length > 2 ? process.argv.slice(2) : releasedVersions;
if (!versions.every((version) => releasedVersions.includes(version))) {
  console.error(`usage: npm run campaign -- upgrade [${releasedVersions.join(" ")}]`);
  process.exit(2);
}
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(130));

const freeAddresses = (await freePorts(6)).map((port) => `127.0.0.1:${port}`);
const [addresses, redisAddresses] = [freeAddresses.slice(0, 3), freeAddresses.slice(3)];
const builds = { new: new Build() };
/** The newest protocol version of each build. */
const protocols = {};
/** Running nodes by id. */
const nodes = new Map();
const clients = {};
let directory;

for (const version of versions) {
  builds.old = new Build(buildReleased(version));
  protocols.old = releases[version].protocol;
  directory = mkdtempSync(join(tmpdir(), "everwrite-upgrade-"));
  try {
    await run();
    rmSync(directory, { recursive: true });
    log(`upgrade from ${version} passed`);
  } catch (error) {
    console.error(error);
    for (const id of nodes.keys()) await stop(id, "SIGKILL");
    console.error(`upgrade from ${version} failed; node data and logs are in ${directory}`);
    process.exit(1);
  }
}

async function run() {
  log(`start three nodes of release ${builds.old.manifest.version}`);
  await builds.old.output(["token", "secret", secretFile()]);
  for (const id of [1, 2, 3]) await start(id, "old");
  await waitUntilHealthy();
  for (const [name, build] of Object.entries(builds)) {
    clients[name] = await (await build.import()).connect(addresses, { timeoutMs: 20_000 });
  }
  const load = new UpgradeLoad(clients);
  await load.start();
  const consistentLoad = releaseHasProtocol3()
    ? new ConsistentLoad(clients, redisAddresses)
    : undefined;
  await consistentLoad?.start(load);
  const transactionLoad = releaseHasProtocol4() ? new TransactionLoad(clients) : undefined;
  await transactionLoad?.start(load);
  const counterLoad = releaseHasProtocol4() ? new CounterLoad(clients) : undefined;
  await counterLoad?.start(load);
  await load.progress(20);

  // SIGKILL skips the clean shutdown, so an upgraded or rolled-back node must replay the WAL
  // written by the other release.
  for (const [action, id, version, signal] of [
    ["upgrade", 1, "new", "SIGTERM"],
    ["upgrade", 2, "new", "SIGKILL"],
    ["roll back", 1, "old", "SIGKILL"],
    ["upgrade", 3, "new", "SIGTERM"],
    ["upgrade", 1, "new", "SIGTERM"],
    ["restart", 2, "new", "SIGKILL"],
  ]) {
    log(`${action} node ${id} (${signal})`);
    await stop(id, signal);
    await load.progress(10);
    // The stopped node misses this round, and receives it from nodes of another release.
    await counterLoad?.runRound();
    await start(id, version);
    log(`  node ${id} runs ${builds[version].manifest.version}`);
    await waitUntilHealthy();
    log(`  node ${id} has caught up`);
    await load.progress(20);
    await checkVersions();
    await checkBlobFiles();
    await checkUpdateKeepsTtl();
    await checkSharedCounter();
    await counterLoad?.runRound();
    await checkConsistentBucket();
    await checkWatch();
    await checkTransactions();
  }

  await checkLateRollback();
  await load.stop();
  await waitForConvergence(clients.new);
  log(`verified ${await load.verify()} keys with both clients`);
  if (consistentLoad) log(`verified ${await consistentLoad.verify()} consistent and Redis writes`);
  if (transactionLoad) log(`verified ${await transactionLoad.verify()} transfers and both watches`);
  if (counterLoad) log(`verified ${await counterLoad.verify()}`);
  log("completed operations:", load.completed);
  log(`${load.failures.length} failed operations:`, new Set(load.failures));
  await checkOldKvctl();
  for (const client of Object.values(clients)) await client.close();
  for (const id of nodes.keys()) await stop(id, "SIGTERM");
}

function log(...parts) {
  console.log(`${process.uptime().toFixed(0).padStart(4)} s `, ...parts);
}

function secretFile() {
  return join(directory, "peer.secret");
}

/** Protocol 3 added blob files, consistent buckets and Redis commands. */
function releaseHasProtocol3() {
  return protocols.old >= 3;
}

/** Protocol 4 added transactions, watches, and sets of a counter at its owner. */
function releaseHasProtocol4() {
  return protocols.old >= 4;
}

async function start(id, version) {
  const flags = ["--data", join(directory, `node-${id}`), "--listen", addresses[id - 1]];
  if (id > 1) flags.push("--join", addresses[0]);
  if (releaseHasProtocol3()) flags.push("--redis", redisAddresses[id - 1]);
  // Small memtables make both versions flush and compact during the run.
  const env = { EVERWRITE_PARTITIONS: "16", EVERWRITE_MEMTABLE_BYTES: "65536" };
  const node = await builds[version].serve([...flags, "--peer-secret-file", secretFile()], { env });
  nodes.set(id, Object.assign(node, { version }));
}

async function stop(id, signal) {
  const code = await nodes.get(id).end(signal);
  appendFileSync(join(directory, `node-${id}.log`), nodes.get(id).stderr);
  nodes.delete(id);
  if (signal === "SIGTERM") assert.equal(code, 0, `node ${id} exited ${code}`);
}

function kvctl(version, ...args) {
  return builds[version].output(["-e", addresses.join(), ...args]);
}

/** Waits until the cluster is healthy, as an operator would before stopping the next node. */
function waitUntilHealthy() {
  return kvctl("new", "status", "--wait", "2m");
}

function isUpgraded() {
  return [...nodes.values()].every(({ version }) => version === "new");
}

/**
 * Checks that every upgraded node reports each member's software version, and reports a newer
 * cluster protocol only after all members are upgraded.
 */
async function checkVersions() {
  // Node 1 is upgraded first, and reports its own protocol version.
  protocols.new ??= JSON.parse(
    await builds.new.output(["-e", addresses[0], "status", "--wait", "2m", "--json"]),
  ).nodes[0].protocol;
  const expected = [1, 2, 3].map((id) => {
    const { version } = nodes.get(id);
    return { id, version: builds[version].manifest.version, protocol: protocols[version] };
  });
  for (const { address } of [...nodes.values()].filter(({ version }) => version === "new")) {
    await waitFor(`the versions in the status of ${address}`, async () => {
      const args = ["-e", address, "status", "--json"];
      const status = JSON.parse((await builds.new.kvctl(args)).stdout);
      if (!isUpgraded()) assert.equal(status.clusterProtocol, protocols.old);
      else if (status.clusterProtocol !== protocols.new) return false;
      if (status.nodes.some(({ version }) => version === null)) return false;
      const actual = status.nodes.map(({ id, version, protocol }) => ({ id, version, protocol }));
      assert.deepEqual(actual, expected);
      return true;
    });
  }
}

/** Checks that no node has a blob file before protocol 3, and that all get one afterwards. */
async function checkBlobFiles() {
  for (const id of nodes.keys()) {
    const hasBlobFile = () =>
      readdirSync(join(directory, `node-${id}`)).some((name) => name.endsWith(".blob"));
    if (isUpgraded() || releaseHasProtocol3())
      await waitFor(`a blob file on node ${id}`, hasBlobFile);
    else assert(!hasBlobFile(), `node ${id} wrote a blob file before the last upgrade`);
  }
}

/**
 * Checks that `update` preserves a key's expiry time. Uses several keys, so that both old and
 * upgraded nodes act as coordinator.
 */
async function checkUpdateKeepsTtl() {
  const options = { w: 3, strict: true };
  for (let count = 0; count < 8; count++) {
    const key = randomUUID();
    await clients.old.bucket("ttl").put(key, "first", { ...options, ttlMs: 3_600_000 });
    const [before] = await expiryTimes(clients.new, "ttl", key);
    const startedAt = Date.now();
    await clients.new.bucket("ttl").update(key, () => "second", options);
    // Allow the expiry time to shift while the cluster uses protocol 1, which sends a relative TTL:
    // request latency and clock skew change the resulting expiry time.
    const toleranceMs = isUpgraded() || protocols.old > 1 ? 0 : Date.now() - startedAt + 250;
    for (const after of await expiryTimes(clients.new, "ttl", key)) {
      assert(Math.abs(after - before) <= toleranceMs, `update moved expiry ${before} to ${after}`);
    }
  }
}

/** Checks that old and new clients count exactly on one key. */
async function checkSharedCounter() {
  await clients.old.createBucket("shared", { resolver: "counter" });
  const library = await builds.old.import();
  const key = randomUUID();
  await Promise.all(
    Object.values(clients).map(async (client) => {
      for (let count = 0; count < 10; count++)
        await incrementWith(library, client.bucket("shared"), key);
    }),
  );
  assert.equal(await clients.new.bucket("shared").getNumber(key, { r: 3 }), 20);
}

/** Checks that consistent buckets are refused before protocol 3, and then serve both clients. */
async function checkConsistentBucket() {
  const create = () => clients.new.createBucket("locks", { consistent: true });
  if (!isUpgraded() && !releaseHasProtocol3()) {
    await assert.rejects(create(), { code: "PROTOCOL_UNSUPPORTED" });
    assert(!(await clients.new.buckets()).some(({ name }) => name === "locks"));
    return;
  }
  await waitFor("the client to see protocol 3", () =>
    create().then(
      () => true,
      (error) => assert.equal(error.code, "PROTOCOL_UNSUPPORTED"),
    ),
  );
  const key = randomUUID();
  const [old, current] = [clients.old.bucket("locks"), clients.new.bucket("locks")];
  await current.set(key, "new", { ifAbsent: true });
  await old.put(key, "old", { context: (await old.get(key)).context });
  await assert.rejects(current.set(key, "x", { ifAbsent: true }), { code: "PRECONDITION_FAILED" });
  assert.equal(Buffer.from((await current.get(key)).value).toString(), "old");
}

/** Checks that watches are refused before protocol 4, and then see an old client's writes. */
async function checkWatch() {
  if (isUpgraded() || releaseHasProtocol4()) {
    await checkWatchesWork(clients.new.bucket("watched"), clients.old.bucket("watched"));
    return;
  }
  await checkWatchesRefused(clients.new);
  for (const address of addresses) {
    const { stderr } = await builds.new.kvctl(["-e", address, "watch", "key", "--json"]);
    assert.equal(JSON.parse(stderr).error.code, "PROTOCOL_UNSUPPORTED");
  }
}

/**
 * Checks that transactions are refused before protocol 4, and then work in a new bucket
 * and in one that the release has created.
 */
async function checkTransactions() {
  const oldBuckets = releaseHasProtocol3() ? ["consistent"] : [];
  if (isUpgraded() || releaseHasProtocol4()) {
    await clients.new.createBucket("transactions", { consistent: true });
    for (const name of ["transactions", ...oldBuckets])
      await checkTransactionsWork(clients.new.bucket(name), clients.old.bucket(name));
    return;
  }
  const [name = "absent"] = oldBuckets;
  await checkTransactionsRefused(clients.new.bucket(name));
  for (const { address, version } of nodes.values())
    if (version === "new") await checkHttpTransactionRefused(address, name);
}

/**
 * Checks that the old release refuses a data directory after a switch to a newer protocol, and runs
 * on it otherwise. The new build must open the directory afterwards.
 */
async function checkLateRollback() {
  log("try to roll back node 3 after the upgrade");
  await stop(3, "SIGTERM");
  if (protocols.new > protocols.old) {
    await assert.rejects(start(3, "old"), /FORMAT_TOO_NEW/);
  } else {
    await start(3, "old");
    await waitUntilHealthy();
    await stop(3, "SIGTERM");
  }
  await start(3, "new");
  await waitUntilHealthy();
}

async function checkOldKvctl() {
  await kvctl("old", "bucket", "create", "after", "--ttl", "1h");
  const run = (...args) => kvctl("old", ...args, "--bucket", "after");
  await run("put", "key", "value", "--w", "3");
  assert.equal(await run("get", "key"), "value");
  const { expiresAt, ...exported } = JSON.parse(await run("export"));
  assert.deepEqual(exported, { key: "key", value: "value" });
  // Release 0.1.0 exports no expiry time.
  assert.equal(expiresAt > Date.now(), protocols.old > 1);
  for (const command of ["locate", "versions"]) await run(command, "key");
  await run("del", "key", "--w", "3");
  assert.equal(await run("scan", "--count"), "0\n");
  for (const command of ["status", "ring", "plan", "hints", "repair"]) await kvctl("old", command);
  log("the released kvctl works on the upgraded cluster");
}
