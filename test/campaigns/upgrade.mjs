/**
 * `npm run campaign -- upgrade [VERSION...]` tests a rolling upgrade of three nodes from each
 * given release (default: all), under load from old and new clients. It also rolls one node back,
 * verifies every acknowledged write, and requires a cause for every failed call. From 0.3.0, the load
 * includes a consistent bucket and Redis values. From 0.4.0, it includes transactions, watches, and
 * ordinary counters that are set, deleted and expired.
 */
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { Build, waitForConvergence } from "../compat/build.mjs";
import { incrementWith } from "../compat/increment.mjs";
import { buildReleased, releasedVersions, releases } from "../compat/released.mjs";
import {
  checkHttpTransactionRefused,
  checkTransactionsRefused,
  checkTransactionsWork,
} from "../compat/transactions.mjs";
import { checkWatchesRefused, checkWatchesWork } from "../compat/watches.mjs";
import { ProcessCluster, reserveAddress } from "../support/process-cluster.mjs";
import { waitFor } from "../support/wait-for.mjs";
import { begin, conclude, log } from "./campaign.mjs";
import { expiryTimes, UpgradeLoad } from "./checked-load.mjs";
import { ConsistentLoad } from "./consistent-load.mjs";
import { CounterLoad } from "./counter-load.mjs";
import { TransactionLoad } from "./transaction-load.mjs";
import { explainFailures } from "./upgrade-failures.mjs";

const versions = process.argv.length > 2 ? process.argv.slice(2) : releasedVersions;
if (!versions.every((version) => releasedVersions.includes(version))) {
  console.error(`usage: npm run campaign -- upgrade [${releasedVersions.join(" ")}]`);
  process.exit(2);
}

/** Node 1 founds the cluster. The others join one at a time, so their IDs follow their order. */
class JoinedCluster extends ProcessCluster {
  seedFlags(node) {
    return node === this.nodes[0] ? [] : ["--join", this.addresses[0]];
  }
}

// Small memtables make both versions flush and compact during the run.
const env = { EVERWRITE_PARTITIONS: "16", EVERWRITE_MEMTABLE_BYTES: "65536" };
const builds = { new: new Build() };
/** The newest protocol version of each build. */
const protocols = {};
const clients = {};
let cluster;

for (const version of versions) {
  builds.old = new Build(buildReleased(version));
  protocols.old = releases[version].protocol;
  const directory = begin("upgrade");
  cluster = new JoinedCluster(builds.new, directory, { env, usesStatusWait: true });
  const problems = [];
  await run(join(directory, "peer.secret")).catch((error) => problems.push(error));
  await cluster.close();
  conclude(`upgrade from ${version}`, directory, problems);
}

async function run(secretFile) {
  log(`start three nodes of release ${builds.old.manifest.version}`);
  await builds.old.output(["token", "secret", secretFile]);
  const redisAddresses = await Promise.all([1, 2, 3].map(reserveAddress));
  for (const [index, node] of (await cluster.create(3)).entries()) {
    node.flags.push("--peer-secret-file", secretFile);
    if (releaseHasProtocol3()) node.flags.push("--redis", redisAddresses[index]);
    await spawn(node, "old");
  }
  await cluster.waitUntilHealthy();
  const { addresses } = cluster;
  for (const [name, build] of Object.entries(builds)) {
    clients[name] = await (await build.import()).connect(addresses, { timeoutMs: 20_000 });
  }
  await createLoadBuckets();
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

  const stops = [];
  /** Stops a node, and records the time until `restart` has started it again. */
  const withStopped = async (step, id, signal, restart) => {
    log(step);
    const releaseHasReceipts = protocols.old >= 6;
    const hasReceipts = isUpgraded() || releaseHasReceipts;
    const stop = {
      step,
      signal,
      redisAddress: redisAddresses[id - 1],
      hasReceipts,
      releaseHasReceipts,
    };
    stop.stoppedAt = performance.now();
    await cluster.stop(cluster.nodes[id - 1], signal);
    await restart(cluster.nodes[id - 1]);
    stops.push({ ...stop, startedAt: performance.now() });
  };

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
    await withStopped(`${action} node ${id} (${signal})`, id, signal, async (node) => {
      await load.progress(10);
      // The stopped node misses this round, and receives it from nodes of another release.
      await counterLoad?.runRound();
      await spawn(node, version);
    });
    log(`  node ${id} runs ${builds[version].manifest.version}`);
    await cluster.waitUntilHealthy();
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

  await withStopped("try to roll back node 3 after the upgrade", 3, "SIGTERM", checkLateRollback);
  await cluster.waitUntilHealthy();
  await load.stop();
  await waitForConvergence(clients.new);
  log(`verified ${await load.verify()} keys with both clients`);
  if (consistentLoad) log(`verified ${await consistentLoad.verify()} consistent and Redis writes`);
  if (transactionLoad) log(`verified ${await transactionLoad.verify()} transfers and both watches`);
  if (counterLoad) log(`verified ${await counterLoad.verify()}`);
  log("completed operations:", load.completed);
  const { counts, unexplained } = explainFailures(load.failures, stops);
  log(`${load.failures.length} failed operations:`, counts);
  assert.deepEqual(unexplained, [], "no stop of a node explains these failed calls");
  await checkOldKvctl();
  for (const client of Object.values(clients)) await client.close();
  for (const node of cluster.nodes) await cluster.stop(node, "SIGTERM");
}

/**
 * Creates the consistent buckets before the load starts. Each takes two ring changes, and on a busy
 * machine these can time out beside the load and the creation of `redis0`.
 */
async function createLoadBuckets() {
  if (releaseHasProtocol3()) await clients.old.createBucket("consistent", { consistent: true });
  if (releaseHasProtocol4()) await clients.old.createBucket("bank", { consistent: true });
}

/** Protocol 3 added blob files, consistent buckets and Redis commands. */
function releaseHasProtocol3() {
  return protocols.old >= 3;
}

/** Protocol 4 added transactions, watches, and sets of a counter at its owner. */
function releaseHasProtocol4() {
  return protocols.old >= 4;
}

/** `version` is "old" or "new". */
function spawn(node, version) {
  return cluster.spawn(Object.assign(node, { version, build: builds[version] }));
}

function isUpgraded() {
  return cluster.nodes.every(({ version }) => version === "new");
}

/**
 * Checks that every upgraded node reports each member's software version, and keeps the release's
 * cluster protocol until all members are upgraded.
 */
async function checkVersions() {
  // Node 1 is upgraded first, and reports its own protocol version.
  protocols.new ??= JSON.parse(
    await builds.new.output(["-e", cluster.addresses[0], "status", "--wait", "2m", "--json"]),
  ).nodes[0].protocol;
  const expected = cluster.nodes.map(({ build, version }, index) => ({
    id: index + 1,
    version: build.manifest.version,
    protocol: protocols[version],
  }));
  for (const { address } of cluster.nodes.filter(({ version }) => version === "new")) {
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
  for (const { data } of cluster.nodes) {
    const hasBlobFile = () => readdirSync(data).some((name) => name.endsWith(".blob"));
    if (isUpgraded() || releaseHasProtocol3()) await waitFor(`a blob file in ${data}`, hasBlobFile);
    else assert(!hasBlobFile(), `${data} has a blob file before the last upgrade`);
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
  for (const address of cluster.addresses) {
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
  for (const { address, version } of cluster.nodes)
    if (version === "new") await checkHttpTransactionRefused(address, name);
}

/**
 * Checks that the old release refuses a data directory after a switch to a newer protocol, and runs
 * on it otherwise. The new build must open the directory afterwards.
 */
async function checkLateRollback(node) {
  if (protocols.new > protocols.old) {
    await assert.rejects(spawn(node, "old"), /FORMAT_TOO_NEW/);
  } else {
    await spawn(node, "old");
    await cluster.waitUntilHealthy();
    await cluster.stop(node, "SIGTERM");
  }
  await spawn(node, "new");
}

async function checkOldKvctl() {
  const kvctl = (...args) => builds.old.output(["-e", cluster.addresses.join(), ...args]);
  await kvctl("bucket", "create", "after", "--ttl", "1h");
  const run = (...args) => kvctl(...args, "--bucket", "after");
  await run("put", "key", "value", "--w", "3");
  assert.equal(await run("get", "key"), "value");
  const { expiresAt, ...exported } = JSON.parse(await run("export"));
  assert.deepEqual(exported, { key: "key", value: "value" });
  // Release 0.1.0 exports no expiry time.
  assert.equal(expiresAt > Date.now(), protocols.old > 1);
  for (const command of ["locate", "versions"]) await run(command, "key");
  await run("del", "key", "--w", "3");
  assert.equal(await run("scan", "--count"), "0\n");
  for (const command of ["status", "ring", "plan", "hints", "repair"]) await kvctl(command);
  log("the released kvctl works on the upgraded cluster");
}
