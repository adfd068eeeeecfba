/**
 * `npm run campaign -- chat [--viewers 1000] [--rate 5]` runs examples/chat on three nodes, and sends
 * `rate` messages a second. It kills and restarts a node, the node to which the example connected,
 * and the example's server, and then stalls a disk. After each fault, and at the end, every viewer
 * must have every acknowledged message.
 */
import assert from "node:assert/strict";
import { setMaxListeners } from "node:events";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { SlowSyncs } from "../../../bench/cluster/injection/slow-syncs.ts";
import { Build } from "../../compat/build.mjs";
import { TestProcess } from "../../support/kvctl-process.mjs";
import { ProcessCluster, reservePort } from "../../support/process-cluster.mjs";
import { scaled } from "../../support/timeouts.mjs";
import { waitFor } from "../../support/wait-for.mjs";
import { begin, conclude, log } from "../campaign.mjs";
import { Viewer } from "./viewer.mjs";

const { values: flags } = parseArgs({
  options: { viewers: { type: "string", default: "1000" }, rate: { type: "string", default: "5" } },
});

/** Long enough for the other nodes to detect the fault. */
const faultMs = 6_000;
const catchUpMsMax = scaled(30_000);
const example = join(import.meta.dirname, "../../../examples/chat/app.mjs");

class StallableCluster extends ProcessCluster {
  createNode(port) {
    const node = super.createNode(port);
    const syncs = new SlowSyncs(`${node.data}.sync-ms`);
    return { ...node, syncs, nodeFlags: syncs.flags };
  }
}

const directory = begin("chat");
const cluster = new StallableCluster(new Build(), directory);
const viewers = Array.from({ length: Number(flags.viewers) }, () => new Viewer());
const stopViewers = new AbortController();
setMaxListeners(0, stopViewers.signal);
/** The text of each acknowledged message, by key. */
const acknowledged = new Map();
const sends = [];
const problems = [];
let failedCount = 0;
let sendTimer;
let server;

await run().catch((error) => problems.push(error, `the example printed:\n${server?.output}`));
clearInterval(sendTimer);
stopViewers.abort();
await server?.end("SIGKILL");
await cluster.close();
conclude("chat", directory, problems);

async function run() {
  log("bootstrap three nodes");
  await cluster.add(3);
  const [seed, second, third] = cluster.nodes;
  const port = await reservePort();
  const url = `http://127.0.0.1:${port}`;
  const startServer = () => {
    server = new TestProcess([process.execPath, example, seed.address, `${port}`]);
    return server.prints(url);
  };
  await startServer();
  sendTimer = setInterval(() => sends.push(send(url)), 1_000 / Number(flags.rate));
  await step(`connect ${viewers.length} viewers`, () => {
    for (const viewer of viewers)
      void viewer.follow(`${url}/channels/general/events`, stopViewers.signal);
  });
  await step("kill and restart a node", () => killAndRestart(second));
  await step("kill and restart the example's seed node", () => killAndRestart(seed));
  await step("kill and restart the example's server", async () => {
    await server.end("SIGKILL");
    await startServer();
  });
  await step("stall a disk", async () => {
    third.syncs.setDelay(Number.POSITIVE_INFINITY);
    await deliverDuringFault();
    third.syncs.clearDelay();
  });
  clearInterval(sendTimer);
  await Promise.all(sends);
  await waitUntilCurrent();
  log(`each viewer has all ${acknowledged.size} acknowledged messages`);
}

async function send(url) {
  const text = `message ${sends.length}`;
  try {
    const response = await fetch(`${url}/channels/general/messages`, {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify({ name: "campaign", text }),
    });
    const key = await response.json();
    if (response.ok) acknowledged.set(key, text);
    else failedCount += 1;
  } catch {
    failedCount += 1;
  }
}

async function step(name, action) {
  log(name);
  await action();
  const { size } = acknowledged;
  await waitFor("an acknowledged message", () => acknowledged.size > size);
  const ms = await waitUntilCurrent();
  log(`  current after ${ms} ms; ${describeTotals()}`);
}

function describeTotals() {
  const total = (field) => viewers.reduce((sum, viewer) => sum + viewer[field], 0);
  const streams = `${total("connectCount")} streams, ${total("resetCount")} resets`;
  return `so far ${streams}, ${failedCount} failed sends`;
}

async function killAndRestart(node) {
  await cluster.stop(node, "SIGKILL");
  await deliverDuringFault();
  await cluster.start(node);
}

async function deliverDuringFault() {
  const { size } = acknowledged;
  await sleep(faultMs);
  assert.ok(acknowledged.size > size, "no message was acknowledged during the fault");
  log(`  current after ${await waitUntilCurrent()} ms, during the fault`);
}

/** Waits until every viewer is live and has the messages acknowledged so far. Returns the time in ms. */
async function waitUntilCurrent() {
  const [expected, startedAt] = [[...acknowledged], performance.now()];
  const isBehind = ({ isLive, messages }) =>
    !isLive || expected.some(([key, text]) => messages.get(key) !== text);
  await waitFor(
    () => `${viewers.filter(isBehind).length} viewers to catch up; ${describeTotals()}`,
    () => !viewers.some(isBehind),
    { timeoutMs: catchUpMsMax },
  );
  return Math.round(performance.now() - startedAt);
}
