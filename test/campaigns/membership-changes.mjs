/**
 * What clients notice while the cluster changes: `npm run changes -- [--records 100000]
 * [--rate 300] [--seconds 20] [--rounds 1] [--only join,leave,...] [--verbose] [--pauses]`.
 *
 * Three nodes of the built package hold records and serve a steady load, half of it puts. A fourth,
 * which runs already, is let in; the first leaves; one is put back from an old copy of its
 * directory, so that its trees differ in every leaf and every record is traded; large values come
 * in beside the load, so that memtables are flushed and tables merged. Before each change comes a
 * stretch of peace, which it is compared with.
 *
 * Prints the latencies of each stretch, requests that failed, and the keys that were streamed
 * beside the least that had to move; with --pauses the longest pauses of each node's event loop,
 * too, which cost time to find out. Exits 1 when a request failed, when the 99th percentile of a
 * change was more than twice that in peace (the median of the rounds, and more than 10 ms above
 * it), or when more than 5 % too much was moved.
 *
 * It exits 1, too, when in any stretch, in peace or not, more than one request in a thousand took
 * longer than 300 ms. Where other programs keep the machine busy it says so, and judges that not.
 */
import { spawn } from "node:child_process";
import { closeSync, cpSync, mkdtempSync, openSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { connect } from "../../dist/src/index.js";
import { busyShare, judge } from "../support/changes-judge.mjs";
import { follow } from "../support/follow.mjs";

const { values } = parseArgs({
  options: {
    records: { type: "string", default: "100000" },
    rate: { type: "string", default: "300" },
    seconds: { type: "string", default: "20" },
    rounds: { type: "string", default: "1" },
    only: { type: "string", default: "join,leave,exchange,compaction" },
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
const forgottenMsMax = 60_000;
/** After the start of a process: two cores serve all of them. */
const calmMs = 2_000;
/** What comes in beside the load so that tables are made and merged: 16 MiB in 10 s. */
const bulk = { rate: 100, bytes: 16 << 10 };
/** Of a pause, work of the node itself. */
const toldMs = 8;
/** Printed one by one with --verbose. */
const slowMs = 25;

const base = mkdtempSync(join(tmpdir(), "everwrite-changes-"));
const kvctl = fileURLToPath(new URL("../../dist/bin/kvctl.js", import.meta.url));
const pauses = fileURLToPath(new URL("../support/pauses.mjs", import.meta.url));
/** Nodes that run, the oldest first. */
let nodes = [];
let started = 0;
/** What nodes say in a stretch: keys that came to them, and how their loops stood still. */
let said = nothingSaid();
let toldOld = false;

const changes = {
  join: { name: "a node joins", prepare: stageNode, act: (client) => client.admin("commit") },
  leave: { name: "a node leaves", act: leave },
  exchange: { name: "copies differ", prepare: makeOld, act: isToldOld },
  compaction: { name: "tables merge", act: pour },
};

try {
  process.exitCode = await run();
} finally {
  for (const { child } of nodes) child.kill("SIGKILL");
  rmSync(base, { recursive: true, force: true, maxRetries: 5 });
}

async function run() {
  const before = await busyShare();
  const first = await startNode();
  for (let i = 0; i < 2; i++) await startNode(first.address);
  const client = await connect(nodes.map(({ address }) => address));
  await until(client, ({ nodes: all, transfers }) => all.length === 3 && transfers === 0);
  await fill(client);
  await settled(client);
  await load(client, () => wait(3_000));
  console.log(`${records} records of ${valueBytes} bytes, n = 3; times in milliseconds`);
  console.log(`${rate} requests a second, half of them puts`);
  console.log(line("", "p50", "p99", "p99.9", "max", "ratio", "failed", "seconds", "moved/least"));
  const rows = [];
  for (let round = 0; round < rounds; round++) {
    for (const what of values.only.split(",")) {
      const { name, prepare, act } = changes[what];
      await settled(client);
      const peaceful = performance.now() + seconds * 1_000;
      const peace = await stretch(client, () => until(client, () => performance.now() > peaceful));
      print("in peace", peace);
      await prepare?.(client);
      const changed = await stretch(client, async () => {
        await act(client);
        await wait(1_000);
        await until(client, isWhole);
      });
      // With four nodes each holds three quarters of all: so much must come to the newcomer, and
      // so much must be taken over from the one that goes.
      const isMoving = what === "join" || what === "leave";
      const waste = isMoving ? changed.said.streamed / ((records * 3) / 4) : undefined;
      const ratio = changed.p99 / peace.p99;
      print(name, changed, { ratio, waste });
      rows.push({ ...changed, name, ratio, waste, above: changed.p99 - peace.p99, peace });
    }
  }
  await client.close();
  // The nodes have nothing to do any more.
  return judge(rows, Math.max(before, await busyShare()));
}

function print(name, { p50, p99, p999, max, failed, errors, tookMs, said: heard }, more = {}) {
  const numbers = [p50, p99, p999].map((ms) => ms.toFixed(1));
  numbers.push(max.toFixed(0), more.ratio?.toFixed(2) ?? "", failed, (tookMs / 1000).toFixed(0));
  console.log(line(name, ...numbers, more.waste?.toFixed(3) ?? ""));
  if (errors.size > 0) console.log(`  ${[...errors].join("; ")}`);
  const traded = heard.traded === 0 ? "" : `  ${heard.traded} keys traded`;
  const perNode = [...heard.pauses].map(([node, { loop, work, minor, major }]) => {
    const stood = [...worst("pauses", loop), ...worst("of work", work)];
    return `${node}: ${[...stood, ...worst("gc", minor), ...worst("major gc", major)].join(", ")}`;
  });
  if (perNode.length > 0 || traded !== "") console.log(`  ${perNode.join("; ")}${traded}`);
}

/** How often, and the three longest. */
function worst(what, times) {
  if (times.length === 0) return [];
  const longest = times.sort((a, b) => b - a).slice(0, 3);
  return [`${times.length} ${what} ${longest.map((ms) => ms.toFixed(0)).join("+")} ms`];
}

function nothingSaid() {
  const beganAt = performance.now();
  return { streamed: 0, traded: 0, pauses: new Map(), beganAt };
}

/** Loads the cluster while something happens, and listens to what nodes say meanwhile. */
async function stretch(client, meanwhile) {
  said = nothingSaid();
  const measured = await load(client, meanwhile);
  return { ...measured, said };
}

/** It runs already when it is let in: on a machine of its own its start is nobody's trouble. */
async function stageNode() {
  await startNode(nodes[0].address, undefined, ["--stage"]);
  await wait(calmMs);
}

async function leave(client) {
  const [first, ...others] = nodes;
  await client.admin("leave", { node: first.address });
  nodes = [...others, first];
  first.child.once("exit", () => {
    nodes = nodes.filter((node) => node !== first);
  });
}

/** Starts a node again with a copy of its directory that is older than every record. */
async function makeOld(client) {
  const node = nodes[1];
  const old = `${node.data}-old`;
  await stop(node);
  cpSync(node.data, old, { recursive: true });
  await startNode(undefined, node);
  await settled(client);
  await fill(client);
  await settled(client);
  await stop(nodes.at(-1));
  rmSync(node.data, { recursive: true });
  cpSync(old, node.data, { recursive: true });
  rmSync(old, { recursive: true });
  toldOld = false;
  await startNode(undefined, node);
}

async function stop(node) {
  nodes = nodes.filter((each) => each !== node);
  const exited = new Promise((resolve) => node.child.once("exit", resolve));
  node.child.kill("SIGTERM");
  await exited;
}

/** Until the others have told it that its disk is old. */
async function isToldOld() {
  const giveUp = performance.now() + forgottenMsMax;
  while (!toldOld && performance.now() < giveUp) await wait(50);
}

/** Large values for as long as it is peaceful otherwise. */
async function pour(client) {
  const until = performance.now() + seconds * 1_000;
  const value = "x".repeat(bulk.bytes);
  const going = [];
  for (let i = 0; performance.now() < until; i++) {
    going.push(client.put(`bulk-${i % 5_000}`, value).catch(() => {}));
    await wait(1_000 / bulk.rate);
  }
  await Promise.all(going);
}

/** A new one, or one that ran before. */
function startNode(seed, again, more = []) {
  if (again === undefined) started += 1;
  const name = again?.name ?? `n${started}`;
  const data = again?.data ?? join(base, name);
  const args = values.pauses ? ["--import", pauses] : [];
  args.push(kvctl, "serve", "--json", "--data", data);
  args.push("--listen", again?.address ?? "127.0.0.1:0");
  args.push("--durability", "os", "--log-level", "debug", ...more);
  if (seed !== undefined) args.push("--join", seed);
  const log = join(base, `${name}.log`);
  const end = openSync(log, "w");
  const child = spawn(process.execPath, args, { stdio: ["ignore", "pipe", end] });
  closeSync(end);
  const node = { name, data, child, address: "" };
  nodes.push(node);
  const told = follow(log, (each) => hear(name, each));
  return new Promise((resolve, reject) => {
    child.stdout.once("data", (text) => {
      node.address = JSON.parse(text).address;
      resolve(node);
    });
    child.once("exit", () => reject(new Error(`a node ended: ${told.last}`)));
    child.once("close", told.end);
  });
}

function hear(name, text) {
  if (text.includes("node.forgotten")) toldOld = true;
  const isNews = /"(pauseMs|gcMs)":|node\.(streamed|exchanged)/.test(text);
  if (!isNews) return;
  const { keys = 0, received = 0, pauseMs, workMs, gcMs, isMajor } = JSON.parse(text);
  said.streamed += keys;
  said.traded += received;
  if (pauseMs === undefined && gcMs === undefined) return;
  const own = said.pauses.get(name) ?? { loop: [], work: [], minor: [], major: [] };
  said.pauses.set(name, own);
  if (pauseMs !== undefined) own.loop.push(pauseMs);
  if (workMs !== undefined && workMs >= toldMs) own.work.push(workMs);
  if (gcMs !== undefined) own[isMajor ? "major" : "minor"].push(gcMs);
  tell(`${name} ${text}`);
}

function tell(what) {
  if (!values.verbose) return;
  console.log(`    ${((performance.now() - said.beganAt) / 1000).toFixed(2)} s  ${what}`);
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

/** A steady rate of gets and puts while `meanwhile` lasts. */
async function load(client, meanwhile) {
  const took = [];
  const going = new Set();
  const errors = new Set();
  let failed = 0;
  let goesOn = true;
  const began = performance.now();
  const ended = meanwhile().finally(() => {
    goesOn = false;
  });
  // Whoever awaits it comes later: until then a failure is nobody's.
  ended.catch(() => {});
  for (let i = 0; goesOn; i++) {
    const due = began + (i * 1000) / rate;
    const early = due - performance.now();
    if (early > 0) await wait(early);
    const key = keyFor(Math.floor(Math.random() * records));
    const call = i % 2 === 0 ? client.get(key) : update(client, key, i);
    const settled = call.then(
      () => {
        const ms = performance.now() - due;
        took.push(ms);
        if (ms >= slowMs) tell(`${i % 2 === 0 ? "get" : "put"} took ${ms.toFixed(0)} ms`);
      },
      (error) => {
        failed += 1;
        if (errors.size < 4) errors.add(`${error.code}: ${error.message}`);
      },
    );
    going.add(settled);
    void settled.finally(() => going.delete(settled));
  }
  await ended;
  const tookMs = performance.now() - began;
  await Promise.all(going);
  took.sort((a, b) => a - b);
  const at = (share) => took[Math.floor(share * (took.length - 1))] ?? Number.NaN;
  return { p50: at(0.5), p99: at(0.99), p999: at(0.999), max: at(1), failed, errors, tookMs };
}

async function update(client, key, i) {
  const { context } = await client.get(key);
  await client.put(key, valueFor(i), { context });
}

/** Nothing moves or is filled any more. Of a node that is away nobody says what it lacks. */
function isWhole({ nodes: all, transfers, rebuilding }) {
  return transfers + rebuilding === 0 && all.every(({ live }) => live);
}

/** Nor is anything written: all copies are the same. */
function settled(client) {
  return until(client, (status) => {
    return isWhole(status) && status.hintsPending === 0 && status.rootsAgree;
  });
}

/** Looks once a second, in peace as in changes: what is asked of all nodes costs them time. */
async function until(client, holds) {
  const giveUp = performance.now() + settleMsMax;
  for (;;) {
    const status = await client.admin("status", {}, { timeoutMs: 20_000 }).catch(() => undefined);
    if (status !== undefined && holds(status)) return;
    if (performance.now() > giveUp) {
      throw new Error(`the cluster does not settle: ${JSON.stringify(status)}`);
    }
    await wait(1_000);
  }
}

function line(name, ...numbers) {
  return name.padEnd(16) + numbers.map((number) => String(number).padStart(12)).join("");
}

function wait(ms) {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
