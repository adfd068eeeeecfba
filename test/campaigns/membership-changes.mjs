/**
 * Measures client latency while a three-node cluster changes under a steady load of 50 % puts.
 *
 *   npm run changes -- [--records 100000] [--rate 300] [--seconds 20] [--rounds 1]
 *                      [--only join,leave,failure,exchange,compaction] [--verbose] [--pauses]
 *
 * Each scenario follows a baseline phase. --pauses also reports each node's longest event-loop
 * pauses, which adds overhead. membership-goals.mjs defines when the campaign exits 1.
 */
import { spawn } from "node:child_process";
import { closeSync, cpSync, mkdtempSync, openSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { connect } from "../../dist/src/index.js";
import { tailFile } from "../support/tail-file.mjs";
import { checkGoals, measureCpuUse } from "./membership-goals.mjs";

const { values } = parseArgs({
  options: {
    records: { type: "string", default: "100000" },
    rate: { type: "string", default: "300" },
    seconds: { type: "string", default: "20" },
    rounds: { type: "string", default: "1" },
    only: { type: "string", default: "join,leave,failure,exchange,compaction" },
    verbose: { type: "boolean", default: false },
    pauses: { type: "boolean", default: false },
  },
});
const [records, rate, seconds, rounds] = [
  values.records,
  values.rate,
  values.seconds,
  values.rounds,
].map(Number);
const valueBytes = 100;
const settleMsMax = 600_000;
const rollbackDetectionMsMax = 60_000;
/**
 * Time to wait after starting a node. All nodes share the CPUs, so startup work would otherwise
 * distort the measured latency.
 */
const startupMs = 2_000;
/** Extra writes that force flushes and compactions: 16 MiB in 10 s. */
const compactionLoad = { rate: 100, bytes: 16 << 10 };
/** An event-loop pause is reported as a CPU burst if it used at least this much CPU time. */
const reportedCpuMsMin = 8;
/** --verbose prints each request that takes at least this long. */
const slowMs = 25;

const base = mkdtempSync(join(tmpdir(), "everwrite-changes-"));
const kvctl = fileURLToPath(new URL("../../dist/bin/kvctl.js", import.meta.url));
const pauses = fileURLToPath(new URL("../support/pauses.mjs", import.meta.url));
/** Running nodes, oldest first. */
let nodes = [];
let started = 0;
/**
 * Statistics from the nodes' logs for the current phase: keys streamed, keys repaired and
 * event-loop pauses.
 */
let logStats = emptyLogStats();
let isRollbackDetected = false;

const scenarios = {
  join: { name: "join", prepare: stageNode, act: (client) => client.admin("commit") },
  leave: { name: "leave", act: leave },
  failure: { name: "node failure", act: killAndRestart },
  exchange: { name: "anti-entropy", prepare: rollBackNode, act: waitForRollbackDetection },
  compaction: { name: "compaction", act: writeLargeValues },
};

try {
  process.exitCode = await run();
} finally {
  for (const { child } of nodes) child.kill("SIGKILL");
  rmSync(base, { recursive: true, force: true, maxRetries: 5 });
}

async function run() {
  const before = await measureCpuUse();
  const first = await startNode();
  for (let i = 0; i < 2; i++) await startNode(first.address);
  const client = await connect(nodes.map(({ address }) => address));
  await waitForStatus(client, ({ nodes: all, transfers }) => all.length === 3 && transfers === 0);
  await fill(client);
  await waitForConvergence(client);
  await runLoad(client, () => wait(3_000));
  console.log(`${records} records of ${valueBytes} bytes, n = 3; times in milliseconds`);
  console.log(`${rate} requests/s, 50 % puts`);
  console.log(formatRow("", "p50", "p99", "p99.9", "max", "failed", "seconds", "moved/min"));
  const rows = [];
  for (let round = 0; round < rounds; round++) {
    for (const scenario of values.only.split(",")) {
      const { name, prepare, act } = scenarios[scenario];
      await waitForConvergence(client);
      const baselineEndsAt = performance.now() + seconds * 1_000;
      const baseline = await measurePhase(client, () =>
        waitForStatus(client, () => performance.now() > baselineEndsAt),
      );
      print("baseline", baseline);
      await prepare?.(client);
      const changed = await measurePhase(client, async () => {
        await act(client);
        await wait(1_000);
        await waitForStatus(client, isFullyReplicated);
      });
      // Compare the number of streamed keys with the minimum for a join or leave, which is one
      // node's share. With three replicas on four nodes, each node holds 3/4 of the records.
      const isMoving = scenario === "join" || scenario === "leave";
      const movedRatio = isMoving ? changed.logStats.streamed / ((records * 3) / 4) : undefined;
      print(name, changed, movedRatio);
      rows.push({ ...changed, scenario, name, movedRatio, baseline });
    }
  }
  await client.close();
  // The nodes are idle now, so any CPU use comes from other programs.
  return checkGoals(rows, Math.max(before, await measureCpuUse()));
}

function print(name, { p50, p99, p999, max, failed, errors, tookMs, logStats: stats }, movedRatio) {
  const numbers = [p50, p99, p999].map((ms) => ms.toFixed(1));
  numbers.push(max.toFixed(0), failed, (tookMs / 1000).toFixed(0));
  console.log(formatRow(name, ...numbers, movedRatio?.toFixed(3) ?? ""));
  if (errors.size > 0) console.log(`  ${[...errors].join("; ")}`);
  const repaired = stats.repaired === 0 ? "" : `  ${stats.repaired} keys repaired`;
  const perNode = [...stats.pauses].map(([node, { loop, work, minor, major }]) => {
    const loopPauses = [...formatPauses("pauses", loop), ...formatPauses("CPU bursts", work)];
    const gcPauses = [...formatPauses("gc", minor), ...formatPauses("major gc", major)];
    return `${node}: ${[...loopPauses, ...gcPauses].join(", ")}`;
  });
  if (perNode.length > 0 || repaired !== "") console.log(`  ${perNode.join("; ")}${repaired}`);
}

/** Formats the number of event-loop pauses and the durations of the three longest pauses. */
function formatPauses(label, times) {
  if (times.length === 0) return [];
  const longest = times.sort((a, b) => b - a).slice(0, 3);
  return [`${times.length} ${label} ${longest.map((ms) => ms.toFixed(0)).join("+")} ms`];
}

function emptyLogStats() {
  const startedAt = performance.now();
  return { streamed: 0, repaired: 0, pauses: new Map(), startedAt };
}

/** Runs the load during `action`. Returns the latencies and the stats from the nodes' logs. */
async function measurePhase(client, action) {
  logStats = emptyLogStats();
  const measured = await runLoad(client, action);
  return { ...measured, logStats };
}

/** Starts the joining node early, so that its startup CPU time does not affect the measurement. */
async function stageNode() {
  await startNode(nodes[0].address, undefined, ["--stage"]);
  await wait(startupMs);
}

async function leave(client) {
  const [first, ...others] = nodes;
  await client.admin("leave", { node: first.address });
  nodes = [...others, first];
  first.child.once("exit", () => {
    nodes = nodes.filter((node) => node !== first);
  });
}

/** Restarts a node from a stale copy of its directory, so that every record needs repair. */
async function rollBackNode(client) {
  const node = nodes[1];
  const old = `${node.data}-old`;
  await stop(node);
  cpSync(node.data, old, { recursive: true });
  await startNode(undefined, node);
  await waitForConvergence(client);
  await fill(client);
  await waitForConvergence(client);
  await stop(nodes.at(-1));
  rmSync(node.data, { recursive: true });
  cpSync(old, node.data, { recursive: true });
  rmSync(old, { recursive: true });
  isRollbackDetected = false;
  await startNode(undefined, node);
}

async function killAndRestart() {
  const [node] = nodes;
  await stop(node, "SIGKILL");
  await wait(seconds * 1_000);
  await startNode(undefined, node);
}

async function stop(node, signal = "SIGTERM") {
  nodes = nodes.filter((each) => each !== node);
  const exited = new Promise((resolve) => node.child.once("exit", resolve));
  node.child.kill(signal);
  await exited;
}

async function waitForRollbackDetection() {
  const deadline = performance.now() + rollbackDetectionMsMax;
  while (!isRollbackDetected && performance.now() < deadline) await wait(50);
}

async function writeLargeValues(client) {
  const deadline = performance.now() + seconds * 1_000;
  const value = "x".repeat(compactionLoad.bytes);
  const pending = [];
  for (let i = 0; performance.now() < deadline; i++) {
    pending.push(client.put(`bulk-${i % 5_000}`, value).catch(() => {}));
    await wait(1_000 / compactionLoad.rate);
  }
  await Promise.all(pending);
}

/**
 * Starts a node that joins through address `seed`, if given. Pass a stopped node as `previous` to
 * restart it.
 */
function startNode(seed, previous, extraArgs = []) {
  if (previous === undefined) started += 1;
  const name = previous?.name ?? `n${started}`;
  const data = previous?.data ?? join(base, name);
  const args = values.pauses ? ["--import", pauses] : [];
  args.push(kvctl, "serve", "--json", "--data", data);
  args.push("--listen", previous?.address ?? "127.0.0.1:0");
  args.push("--durability", "os", "--log-level", "debug", ...extraArgs);
  if (seed !== undefined) args.push("--join", seed);
  const log = join(base, `${name}.log`);
  const logFd = openSync(log, "w");
  const child = spawn(process.execPath, args, { stdio: ["ignore", "pipe", logFd] });
  closeSync(logFd);
  const node = { name, data, child, address: "" };
  nodes.push(node);
  const logTail = tailFile(log, (each) => parseLogLine(name, each));
  return new Promise((resolve, reject) => {
    child.stdout.once("data", (text) => {
      node.address = JSON.parse(text).address;
      resolve(node);
    });
    child.once("exit", () => reject(new Error(`node ${name} exited: ${logTail.last}`)));
    child.once("close", logTail.end);
  });
}

function parseLogLine(name, text) {
  if (text.includes("node.forgotten")) isRollbackDetected = true;
  const isRelevant = /"(pauseMs|gcMs)":|node\.(streamed|exchanged)/.test(text);
  if (!isRelevant) return;
  const { keys = 0, received = 0, pauseMs, workMs, gcMs, isMajor } = JSON.parse(text);
  logStats.streamed += keys;
  logStats.repaired += received;
  if (pauseMs === undefined && gcMs === undefined) return;
  const nodePauses = logStats.pauses.get(name) ?? { loop: [], work: [], minor: [], major: [] };
  logStats.pauses.set(name, nodePauses);
  if (pauseMs !== undefined) nodePauses.loop.push(pauseMs);
  if (workMs !== undefined && workMs >= reportedCpuMsMin) nodePauses.work.push(workMs);
  if (gcMs !== undefined) nodePauses[isMajor ? "major" : "minor"].push(gcMs);
  logVerbose(`${name} ${text}`);
}

function logVerbose(message) {
  if (!values.verbose) return;
  console.log(`    ${((performance.now() - logStats.startedAt) / 1000).toFixed(2)} s  ${message}`);
}

async function fill(client) {
  let next = 0;
  const caller = async () => {
    while (next < records) {
      const i = next++;
      const key = keyFor(i);
      const { context } = await client.get(key);
      await client.put(key, valueFor(i), { context });
    }
  };
  await Promise.all(Array.from({ length: 64 }, caller));
}

function keyFor(i) {
  return `record-${String(i).padStart(8, "0")}`;
}

function valueFor(i) {
  return `${i} `.padEnd(valueBytes, "x");
}

/** Sends gets and puts at a fixed rate until `action` completes. */
async function runLoad(client, action) {
  const latencies = [];
  const pending = new Set();
  const errors = new Set();
  let failed = 0;
  let isRunning = true;
  const startedAt = performance.now();
  const ended = action().finally(() => {
    isRunning = false;
  });
  // Avoid an unhandled rejection before the promise is awaited below.
  ended.catch(() => {});
  for (let i = 0; isRunning; i++) {
    const due = startedAt + (i * 1000) / rate;
    const early = due - performance.now();
    if (early > 0) await wait(early);
    const key = keyFor(Math.floor(Math.random() * records));
    const call = i % 2 === 0 ? client.get(key) : update(client, key, i);
    const request = call.then(
      () => {
        const ms = performance.now() - due;
        latencies.push(ms);
        if (ms >= slowMs) logVerbose(`${i % 2 === 0 ? "get" : "put"} took ${ms.toFixed(0)} ms`);
      },
      (error) => {
        failed += 1;
        if (errors.size < 4) errors.add(`${error.code}: ${error.message}`);
      },
    );
    pending.add(request);
    void request.finally(() => pending.delete(request));
  }
  await ended;
  const tookMs = performance.now() - startedAt;
  await Promise.all(pending);
  latencies.sort((a, b) => a - b);
  const percentile = (share) => latencies[Math.floor(share * (latencies.length - 1))] ?? Number.NaN;
  return {
    p50: percentile(0.5),
    p99: percentile(0.99),
    p999: percentile(0.999),
    max: percentile(1),
    failed,
    errors,
    tookMs,
  };
}

async function update(client, key, i) {
  const { context } = await client.get(key);
  await client.put(key, valueFor(i), { context });
}

/**
 * Whether no transfer or rebuild is pending. All nodes must also be live, because an unreachable
 * node does not report its rebuilds.
 */
function isFullyReplicated({ nodes: all, transfers, rebuilding }) {
  return transfers + rebuilding === 0 && all.every(({ live }) => live);
}

function waitForConvergence(client) {
  return waitForStatus(client, (status) => {
    return isFullyReplicated(status) && status.hintsPending === 0 && status.rootsAgree;
  });
}

/**
 * Polls the cluster status once a second until `condition` holds. Polling adds load to every node,
 * so baseline phases also poll to keep the comparison fair.
 */
async function waitForStatus(client, condition) {
  const deadline = performance.now() + settleMsMax;
  for (;;) {
    const status = await client.admin("status", {}, { timeoutMs: 20_000 }).catch(() => undefined);
    if (status !== undefined && condition(status)) return;
    if (performance.now() > deadline) {
      throw new Error(`timed out waiting for the cluster; last status: ${JSON.stringify(status)}`);
    }
    await wait(1_000);
  }
}

function formatRow(name, ...numbers) {
  return name.padEnd(16) + numbers.map((number) => String(number).padStart(12)).join("");
}

function wait(ms) {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
