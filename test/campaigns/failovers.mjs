/**
 * `npm run campaign -- failovers [--faults 100] [--callers 64] [--timeout-ms 15000]` kills or pauses
 * one of three nodes at a time, while callers increment and transfer in a consistent bucket. Two faults in
 * three meet the leader, and the third a forwarding node. Exits 1 if a call fails, or a total is not exact.
 *
 * `--timeout-ms 0` uses the default timeout. Failed calls are then only counted.
 */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { Build } from "../compat/build.mjs";
import { countPartitionsLed, ProcessCluster } from "../support/process-cluster.mjs";
import { begin, conclude, log } from "./campaign.mjs";

const { values } = parseArgs({
  options: {
    faults: { type: "string", default: "100" },
    callers: { type: "string", default: "64" },
    "timeout-ms": { type: "string", default: "15000" },
  },
});
const timeoutMs = Number(values["timeout-ms"]) || undefined;
const counters = Array.from({ length: 12 }, (_, i) => `counter/${i}`);
const accounts = Array.from({ length: 32 }, (_, i) => `account/${i}`);
/** Long enough for the other nodes to take over. */
const pauseMs = 2_500;
const thinkMsMax = 100;

const directory = begin("failovers");
const cluster = new ProcessCluster(new Build(), directory, { env: { EVERWRITE_PARTITIONS: "16" } });
const problems = [];
/** For each key, the sum of its acknowledged amounts, and the number of its uncertain calls. */
const expected = new Map([...counters, ...accounts].map((key) => [key, { sum: 0, maybe: 0 }]));
const totals = new Map(counters.map((key) => [key, new Set()]));
const failures = [];
let callCount = 0;
let isRunning = true;

await run().catch((error) => problems.push(error));
await cluster.close();
conclude("failovers", directory, problems);

async function run() {
  await cluster.add(3);
  const clients = await cluster.connect(Number(values.callers), { timeoutMs });
  await clients[0].createBucket("exact", { consistent: true });
  const callers = clients.map((client) => callInLoop(client.bucket("exact")));
  try {
    for (let i = 0; i < Number(values.faults); i++) await injectFault(i);
  } finally {
    isRunning = false;
    await Promise.all(callers);
  }
  const uncertain = failures.filter(({ applied }) => applied !== "no").length;
  log(`${callCount} calls, ${failures.length} failed, ${uncertain} of them uncertain`);
  for (const message of new Set(failures.map(({ code, message }) => `${code}: ${message}`)))
    log(`  ${message}`);
  await checkTotals(clients[0].bucket("exact"));
  if (timeoutMs !== undefined) assert.equal(failures.length, 0, "calls failed");
}

async function injectFault(index) {
  await sleep(500 + 500 * Math.random());
  const counts = await Promise.all(cluster.nodes.map(countPartitionsLed));
  const leader = cluster.nodes[counts.indexOf(Math.max(...counts))];
  const node = index % 3 < 2 ? leader : pick(cluster.nodes.filter((one) => one !== leader));
  if (index % 2 === 0) await cluster.restart(node, "SIGKILL");
  else {
    await cluster.whileFrozen([node], () => sleep(pauseMs));
    await cluster.waitUntilHealthy();
  }
  if (index % 10 === 9) log(`${index + 1} faults, ${callCount} calls, ${failures.length} failed`);
}

async function callInLoop(bucket) {
  while (isRunning) {
    const [counter, from, to] = [pick(counters), pick(accounts), pick(accounts)];
    const changes =
      Math.random() < 0.7
        ? [{ key: counter, by: 1 }]
        : [
            { key: from, by: -1 },
            { key: to, by: 1 },
          ];
    try {
      if (changes.length > 1)
        await bucket.atomic(changes.map((one) => ({ type: "increment", ...one })));
      else recordTotal(counter, await bucket.increment(counter));
      for (const { key, by } of changes) expected.get(key).sum += by;
    } catch (error) {
      failures.push(error);
      if (error.applied !== "no") for (const { key } of changes) expected.get(key).maybe += 1;
    }
    callCount += 1;
    await sleep(thinkMsMax * Math.random());
  }
}

function recordTotal(key, total) {
  if (totals.get(key).has(total)) problems.push(`two increments of ${key} returned ${total}`);
  totals.get(key).add(total);
}

async function checkTotals(bucket) {
  let balance = 0;
  for (const [key, { sum, maybe }] of expected) {
    const stored = (await bucket.getNumber(key)) ?? 0;
    if (accounts.includes(key)) balance += stored;
    if (Math.abs(stored - sum) > maybe)
      problems.push(`${key} is ${stored}, after a sum of ${sum} and ${maybe} uncertain calls`);
  }
  assert.equal(balance, 0, "the accounts do not sum to 0");
}

function pick(items) {
  return items[Math.floor(Math.random() * items.length)];
}
