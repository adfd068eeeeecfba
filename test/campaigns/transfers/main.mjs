/**
 * `npm run campaign -- transfers [--minutes 10]` runs transactions on real processes with default
 * settings. It repeats a round of faults until the time is over, and always finishes the round. It
 * needs Go. It fails if:
 * - an audit or the final scan sees another sum, or fewer than half of the audits succeed
 * - a transaction fails during a rolling restart
 * - a write is uncertain after one kill or pause
 * - a lock remains after the final scan
 * - Porcupine rejects the history of a group of keys
 *
 * The time for which a kill blocks keys depends on the machine's load, so it is only printed.
 */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { Build, waitForConvergence } from "../../compat/build.mjs";
import { ProcessCluster } from "../../support/process-cluster.mjs";
import { scaled } from "../../support/timeouts.mjs";
import { waitFor } from "../../support/wait-for.mjs";
import { begin, conclude, log } from "../campaign.mjs";
import { buildChecker } from "../linearizability/porcupine.mjs";
import { AccountLoad, accounts, expectedSum, openAccounts, sumOf } from "./accounts.mjs";
import { GroupLoad, groupOf, withFracturedRead } from "./groups.mjs";
import { findLocks } from "./stored-locks/main.ts";

const { minutes, timeoutMs } = parseFlags();

const clientCounts = { transferrers: 50, auditors: 2, groups: 6 };
const successfulAuditShareMin = 0.5;
const blockedMsMax = 5_000;
/** Longer than a lock takes to go stale, so that a resumed coordinator finds its locks released. */
const pauseMs = 3_000;
const convergenceWait = { timeoutMs: scaled(600_000), intervalMs: 1_000 };

const build = new Build();
const directory = begin("transfers");
const cluster = new ProcessCluster(build, directory);
/** Failed checks. The campaign continues after one, so that the others still run. */
const problems = [];
/** For each kill: the longest time for which an account could not be read. */
const blockedMs = [];
/** Shows that `findLocks` can find a lock. */
let locksOnKilledNodes = 0;

await run().catch((error) => problems.push(error));
await cluster.close();
conclude("transfers", directory, problems);

function parseFlags() {
  try {
    const options = {
      minutes: { type: "string", default: "10" },
      "timeout-ms": { type: "string", default: "5000" },
    };
    const { values } = parseArgs({ options });
    for (const [name, text] of Object.entries(values))
      assert(text > 0 && text < Infinity, `--${name} takes a positive number, got "${text}"`);
    const { minutes, "timeout-ms": timeoutMs } = values;
    return { minutes: Number(minutes), timeoutMs: Number(timeoutMs) };
  } catch ({ message }) {
    console.error(
      `${message}\nusage: npm run campaign -- transfers [--minutes 10] [--timeout-ms MS]`,
    );
    process.exit(2);
  }
}

async function run() {
  const checkWithPorcupine = buildChecker(directory);
  log("bootstrap three nodes");
  await cluster.add(3);
  const [admin] = await cluster.connect(1);
  for (const name of ["accounts", "groups"]) await admin.createBucket(name, { consistent: true });
  await openAccounts(admin.bucket("accounts"));
  const load = new AccountLoad({
    transferrers: await connectClients(clientCounts.transferrers, "accounts"),
    auditors: await connectClients(clientCounts.auditors, "accounts"),
  });
  const groups = new GroupLoad(await connectClients(clientCounts.groups, "groups"));
  const step = async (name, action) => {
    log(name);
    await action();
    await waitForProgress(load, groups);
    const failures = [...load.failures.splice(0), ...groups.failures.splice(0)];
    log(`  ${load.count("audit", "ok")} of ${load.count("audit")} audits have succeeded so far`);
    for (const line of summarize(failures)) log(`  failed: ${line}`);
    return failures;
  };
  const endAt = performance.now() + minutes * 60_000;
  for (let round = 0; performance.now() < endAt; round++) await injectFaults(step, admin, round);
  await Promise.all([load.stop(), groups.stop(admin.bucket("groups"))]);

  for (const line of load.describe()) log(line);
  log(`longest block after each kill: ${blockedMs.join(", ")} ms (limit: ${blockedMsMax} ms)`);
  for (const check of [
    () => assert.deepEqual([...load.failures, ...groups.failures], [], "failures without a fault"),
    () => checkAudits(load),
    () => checkScanAndLocks(admin),
    () => checkGroups(checkWithPorcupine, groups.history),
  ]) {
    try {
      await check();
    } catch (error) {
      problems.push(error);
    }
  }
}

async function connectClients(count, bucket) {
  return (await cluster.connect(count, { timeoutMs })).map((client) => client.bucket(bucket));
}

/** Also lets the requests that met a fault end, so that the next step does not count their errors. */
async function waitForProgress(load, groups) {
  await load.settle();
  const [audits, { length }] = [load.count("audit", "ok"), groups.history];
  await waitFor(
    "an audit, and operations on groups",
    () => load.count("audit", "ok") > audits && groups.history.length >= length + 50,
  );
}

/** Counts the messages that differ only in their numbers. */
function summarize(failures) {
  const counts = new Map();
  for (const failure of failures) {
    const message = failure.replace(/\d+/g, "N");
    counts.set(message, (counts.get(message) ?? 0) + 1);
  }
  return [...counts].map(([message, count]) => `${count} × ${message}`);
}

async function injectFaults(step, admin, round) {
  const nodeAt = (offset) => cluster.nodes[(round + offset) % cluster.nodes.length];
  const failures = await step(`round ${round + 1}: restart one node at a time`, () =>
    cluster.restartEach(),
  );
  if (failures.length > 0)
    problems.push(
      `${failures.length} requests failed in the rolling restart of round ${round + 1}`,
    );
  const inFailovers = [
    ...(await step("kill a node", () => killAndMeasure(nodeAt(0), admin.bucket("accounts")))),
    ...(await step("pause a node", () => pause([nodeAt(1)]))),
  ];
  problems.push(...summarize(inFailovers.filter((failure) => failure.includes("applied=maybe"))));
  await step("wipe a node", () => wipe(nodeAt(2)));
  await step("join a node", () => cluster.join(admin));
  await step("pause two of four nodes", () => pause([nodeAt(0), nodeAt(3)]));
  // The first two nodes stay, because the clients have their addresses.
  await step("decommission a node", () => cluster.leave(admin, cluster.nodes[2]));
}

/** Every node coordinates some of the transfers, so the killed node leaves locks. */
async function killAndMeasure(node, bucket) {
  await cluster.restart(node, "SIGKILL", async () => {
    const longest = Math.max(...(await Promise.all(accounts.map((key) => probe(bucket, key)))));
    blockedMs.push(Math.round(longest));
    log(`  an account was unusable for up to ${blockedMs.at(-1)} ms (limit: ${blockedMsMax} ms)`);
  });
}

/**
 * Returns the longest time between successful reads of the key. One success is not enough: a lock
 * that the killed node has requested may be granted later.
 */
async function probe(bucket, key) {
  const startedAt = performance.now();
  let [readAt, longestMs] = [startedAt, 0];
  while (readAt - startedAt < blockedMsMax) {
    await waitFor(`a read of ${key}`, () => bucket.get(key).catch(() => false));
    longestMs = Math.max(longestMs, performance.now() - readAt);
    await sleep(100);
    readAt = performance.now();
  }
  return longestMs;
}

async function pause(nodes) {
  await cluster.whileFrozen(nodes, () => sleep(pauseMs));
  await cluster.waitUntilHealthy();
}

function wipe(node) {
  return cluster.restart(node, "SIGKILL", async () => {
    locksOnKilledNodes += (await readLocks(node)).lockedKeys.length;
    cluster.wipe(node);
  });
}

function readLocks({ data }) {
  return findLocks(data);
}

function checkAudits(load) {
  assert.deepEqual(load.wrongAudits, [], `audits saw another sum than ${expectedSum}`);
  const [succeeded, all] = [load.count("audit", "ok"), load.count("audit")];
  log(`${succeeded} of ${all} audits succeeded, and each saw ${expectedSum}`);
  assert(succeeded >= successfulAuditShareMin * all, "too few audits succeeded");
  for (const kind of ["transfer by increments", "transfer with ifVersion"])
    assert(load.count(kind, "ok") > 0, `no ${kind} succeeded`);
}

/** A scan releases the locks that it meets. Anti-entropy first spreads those that a minority holds. */
async function checkScanAndLocks(admin) {
  await waitForConvergence(admin, convergenceWait);
  const scan = async (bucket) => {
    const entries = [];
    for await (const [, found] of admin.bucket(bucket).scan()) entries.push(found);
    return entries;
  };
  const balances = await scan("accounts");
  assert.deepEqual([balances.length, sumOf(balances)], [accounts.length, expectedSum]);
  log(`a scan shows ${balances.length} accounts with a sum of ${expectedSum}`);
  const keyCount = balances.length + (await scan("groups")).length;
  await waitForConvergence(admin, convergenceWait);
  await cluster.stopAll("SIGTERM");
  for (const node of cluster.nodes) {
    const { recordCount, lockedKeys } = await readLocks(node);
    assert(recordCount >= keyCount, `${node.data} has ${recordCount} of ${keyCount} records`);
    assert.deepEqual(lockedKeys, [], `locks remain in ${node.data}`);
  }
  assert(locksOnKilledNodes > 0, "no lock was found on the nodes that were killed under load");
  log(`no lock remains on the stopped nodes; the wiped nodes had ${locksOnKilledNodes}`);
}

function checkGroups(check, history) {
  writeFileSync(join(directory, "history.json"), JSON.stringify(history));
  const count = (field, value) => history.filter((op) => op[field] === value).length;
  const groupCount = new Set(history.map(({ key }) => groupOf(key))).size;
  log(`check ${history.length} operations on ${groupCount} groups of keys`);
  const outcomes = `${count("outcome", "refused")} refused, ${count("outcome", "maybe")} uncertain`;
  log(`  ${count("kind", "atomic")} are transactions; of all operations, ${outcomes}`);
  assert.deepEqual(check(history), { illegal: [], timedOut: [] });
  log("  Porcupine accepts the history");
  const corrupted = withFracturedRead(history);
  const group = groupOf(corrupted[0].key);
  assert.deepEqual(check(corrupted).illegal, [group], "a read of half a transaction was accepted");
  log("  Porcupine rejects it with one read of half a transaction");
}
