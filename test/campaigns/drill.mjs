/**
 * `npm run campaign -- drill` runs the procedures of docs/operations.md on real processes under
 * continuous load. It fails if an acknowledged write is lost, if a deleted key returns, or if a
 * request fails at any time other than the restart of the whole cluster.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Build } from "../compat/build.mjs";
import { freePorts } from "../compat/ports.mjs";
import { DrillLoad } from "./checked-load.mjs";

if (process.argv.length > 2) {
  console.error("usage: npm run campaign -- drill (it takes no arguments)");
  process.exit(2);
}
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(130));

const build = new Build();
const { connect } = await build.import();
const directory = fs.mkdtempSync(join(tmpdir(), "everwrite-drill-"));
const backupFile = join(directory, "drill.backup");
const unusedAddresses = (await freePorts(18)).map((port) => `127.0.0.1:${port}`);
/** The nodes of the cluster under load, and of the cluster that receives its backup. */
const source = ["a", "b", "c"].map(newNode);
const target = ["x", "y", "z"].map(newNode);
let load;

try {
  await run();
  fs.rmSync(directory, { recursive: true });
  log("drill passed");
} catch (error) {
  console.error(error);
  for (const node of [...source, ...target]) if (node.process) await stop(node, "SIGKILL");
  console.error(`drill failed; node data and logs are in ${directory}`);
  process.exit(1);
}

async function run() {
  log("bootstrap three nodes");
  await bootstrap(source);
  load = new DrillLoad(await connect(addressesOf(source)));
  await load.start(2_000);
  await step("restart one node at a time", restartEach);
  await step("grow to five nodes", grow);
  await step("move one address at a time", moveEach);
  await step("stop all nodes and move every address", moveAll);
  await step("damage a table", damageTable);
  await step("replace a node", replaceNode);
  const backupPeriod = await step("back up", backUp);
  await step("restore into three nodes", restore);
  await load.stop();

  await waitForCluster(source);
  log(`verified ${await load.verify(load.client)} keys in the original cluster`);
  const restored = await connect(addressesOf(target));
  log(`verified ${await load.verify(restored, backupPeriod)} keys in the restored cluster`);
  log("completed requests:", load.completed);
  await Promise.all([load.client.close(), restored.close()]);
  await Promise.all([...source, ...target].map((node) => stop(node)));
}

async function step(name, action) {
  log(name);
  const result = await action();
  await load.progress(10);
  assert.deepEqual(load.failures, [], `requests failed in the step "${name}"`);
  return result;
}

async function bootstrap(cluster) {
  await Promise.all(cluster.map((node) => start(node, cluster)));
  await waitForCluster(cluster);
}

async function restartEach() {
  for (const node of source) await restartAt(node, node.address);
}

async function grow() {
  const added = ["d", "e"].map(newNode);
  source.push(...added);
  await Promise.all(added.map((node) => start(node, source)));
  await waitForCluster(source);
}

/** The client keeps its original endpoints, so it must learn the new addresses from the ring. */
async function moveEach() {
  for (const node of source) await restartAt(node, unusedAddresses.pop());
}

async function moveAll() {
  await Promise.all(source.map((node) => stop(node)));
  for (const node of source) node.address = unusedAddresses.pop();
  await bootstrap(source);
  const previous = load.client;
  load.client = await connect(addressesOf(source));
  await previous.close();
  await load.progress(10);
  log(`  ${load.failures.splice(0).length} requests failed during the outage`);
}

/** Flips one bit in the largest table of a running node. */
async function damageTable() {
  const [node] = source;
  await kvctl(source, "compact");
  const [{ path, size }] = fs
    .readdirSync(node.data)
    .filter((name) => name.endsWith(".sst"))
    .map((name) => ({ path: join(node.data, name), size: fs.statSync(join(node.data, name)).size }))
    .sort((a, b) => b.size - a.size);
  const bytes = fs.readFileSync(path);
  bytes[Math.floor(size / 2)] ^= 1;
  fs.writeFileSync(path, bytes, { flag: "r+" });
  // A read may find the damage before `verify` does, so check the node's log, not the exit code.
  const { code } = await build.kvctl(["-e", node.address, "verify"]);
  log(`  verify exited ${code}`);
  await waitForCluster(source);
  await kvctl(source, "verify");
  assert.match(node.process.stderr, /table\.quarantined/);
}

async function replaceNode() {
  const node = source[1];
  await stop(node, "SIGKILL");
  fs.rmSync(node.data, { recursive: true });
  await load.progress(10);
  await start(node, source);
  await waitForCluster(source);
}

async function backUp() {
  const from = performance.now();
  await kvctl(source, "backup", "create", backupFile);
  const to = performance.now();
  await build.output(["backup", "verify", backupFile]);
  return { from, to };
}

async function restore() {
  await bootstrap(target);
  await kvctl(target, "backup", "restore", backupFile);
  await waitForCluster(target);
}

function newNode(name) {
  return { data: join(directory, name), address: unusedAddresses.pop(), process: undefined };
}

/** Every start uses the same flags, with the cluster's first three nodes as seed nodes. */
async function start(node, cluster) {
  const seeds = addressesOf(cluster).slice(0, 3).join();
  node.process = await build.serve(
    ["--data", node.data, "--listen", node.address, "--bootstrap-expect", "3", "--join", seeds],
    { env: { EVERWRITE_PARTITIONS: "16" } },
  );
}

async function stop(node, signal = "SIGTERM") {
  const code = await node.process.end(signal);
  fs.appendFileSync(`${node.data}.log`, node.process.stderr);
  node.process = undefined;
  if (signal === "SIGTERM") assert.equal(code, 0, `the node in ${node.data} exited ${code}`);
}

async function restartAt(node, address) {
  await stop(node);
  await load.progress(5);
  node.address = address;
  await start(node, source);
  await waitForCluster(source);
}

/** Runs `status --wait`, and checks that the members are exactly the nodes of `cluster`. */
async function waitForCluster(cluster) {
  const { nodes } = JSON.parse(await kvctl(cluster, "status", "--wait", "2m", "--json"));
  assert.deepEqual(addressesOf(nodes).sort(), addressesOf(cluster).sort());
}

function kvctl(cluster, ...args) {
  return build.output(["-e", addressesOf(cluster).join(), ...args]);
}

function addressesOf(nodes) {
  return nodes.map(({ address }) => address);
}

function log(...parts) {
  console.log(`${process.uptime().toFixed(0).padStart(4)} s `, ...parts);
}
