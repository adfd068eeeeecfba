/**
 * `npm run campaign -- drill` runs the procedures of docs/operations.md on real processes under
 * continuous load. It fails if an acknowledged write is lost, if a deleted key returns, or if a
 * request fails at any time other than the restart of the whole cluster.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { join } from "node:path";
import { Build } from "../compat/build.mjs";
import { ProcessCluster, reserveAddress } from "../support/process-cluster.mjs";
import { begin, conclude, log } from "./campaign.mjs";
import { DrillLoad } from "./checked-load.mjs";

if (process.argv.length > 2) {
  console.error("usage: npm run campaign -- drill (it takes no arguments)");
  process.exit(2);
}

const build = new Build();
const { connect } = await build.import();
const directory = begin("drill");
const backupFile = join(directory, "drill.backup");
const options = { env: { EVERWRITE_PARTITIONS: "16" }, usesStatusWait: true };
/** The cluster under load. */
const source = new ProcessCluster(build, directory, options);
/** The cluster that receives the backup. */
const target = new ProcessCluster(build, directory, options);
const problems = [];
let load;

await run().catch((error) => problems.push(error));
await Promise.all([source.close(), target.close()]);
conclude("drill", directory, problems);

async function run() {
  log("bootstrap three nodes");
  await source.add(3);
  load = new DrillLoad(await connect(source.addresses));
  await load.start(2_000);
  await step("restart one node at a time", restartEach);
  await step("grow to five nodes", () => source.add(2));
  await step("move one address at a time", moveEach);
  await step("stop all nodes and move every address", moveAll);
  await step("damage a table", damageTable);
  await step("replace a node", replaceNode);
  const backupPeriod = await step("back up", backUp);
  await step("restore into three nodes", restore);
  await load.stop();

  await source.waitUntilHealthy();
  log(`verified ${await load.verify(load.client)} keys in the original cluster`);
  const restored = await connect(target.addresses);
  log(`verified ${await load.verify(restored, backupPeriod)} keys in the restored cluster`);
  log("completed requests:", load.completed);
  await Promise.all([load.client.close(), restored.close()]);
  await Promise.all([source.stopAll("SIGTERM"), target.stopAll("SIGTERM")]);
}

async function step(name, action) {
  log(name);
  const result = await action();
  await load.progress(10);
  assert.deepEqual(load.failures, [], `requests failed in the step "${name}"`);
  return result;
}

async function restartEach() {
  for (const node of source.nodes) await source.restart(node, "SIGTERM", () => load.progress(5));
}

/** The client keeps its original endpoints, so it must learn the new addresses from the ring. */
async function moveEach() {
  for (const node of source.nodes) {
    node.address = await reserveAddress();
    await source.restart(node, "SIGTERM", () => load.progress(5));
  }
}

async function moveAll() {
  await source.stopAll("SIGTERM");
  for (const node of source.nodes) node.address = await reserveAddress();
  await source.start(...source.nodes);
  const previous = load.client;
  load.client = await connect(source.addresses);
  await previous.close();
  await load.progress(10);
  log(`  ${load.failures.splice(0).length} requests failed during the outage`);
}

/** Flips one bit in the largest table of a running node. */
async function damageTable() {
  const [node] = source.nodes;
  await source.kvctl("compact");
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
  await source.waitUntilHealthy();
  await source.kvctl("verify");
  assert.match(node.process.stderr, /table\.quarantined/);
}

async function replaceNode() {
  const node = source.nodes[1];
  await source.restart(node, "SIGKILL", () => {
    source.wipe(node);
    return load.progress(10);
  });
}

async function backUp() {
  const from = performance.now();
  await source.kvctl("backup", "create", backupFile);
  const to = performance.now();
  await build.output(["backup", "verify", backupFile]);
  return { from, to };
}

async function restore() {
  await target.add(3);
  await target.kvctl("backup", "restore", backupFile);
  await target.waitUntilHealthy();
}
