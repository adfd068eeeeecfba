/**
 * `npm run campaign -- backups [--backups 50]` runs `kvctl backup create` on real processes, during
 * transfers, renames and faults. It restores each file into another node, and fails if:
 * - a file has no snapshot, another sum, or a record twice or not at all
 * - a transaction fails while there is no fault
 * - a snapshot stays open
 *
 * The writers' delay depends on the machine's load, so it is only printed.
 */
import assert from "node:assert/strict";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { Build } from "../../compat/build.mjs";
import { spawnKvctl } from "../../support/kvctl-process.mjs";
import { ProcessCluster, reserveAddress } from "../../support/process-cluster.mjs";
import { scaled } from "../../support/timeouts.mjs";
import { waitFor } from "../../support/wait-for.mjs";
import { begin, conclude, log } from "../campaign.mjs";
import { AccountLoad, expectedSum, openAccounts, sumOf } from "./accounts.mjs";
import { createRecords, RenameLoad, records } from "./renames.mjs";

const { values } = parseArgs({ options: { backups: { type: "string", default: "50" } } });
const backupCount = Number(values.backups);
assert(backupCount > 0, `--backups takes a positive number, got "${values.backups}"`);

const bucketName = "ledger";
/** They sort between the two places of a record, which are then on different pages. */
const fillerKeys = ["m1", "m2", "m3", "m4"];
const fillerBytes = 1 << 20;
const build = new Build();
const directory = begin("backups");
const cluster = new ProcessCluster(build, directory);
const files = [];
const problems = [];

await createAll().catch((error) => problems.push(error));
await cluster.close();
await restoreAll().catch((error) => problems.push(error));
conclude("backups", directory, problems);

async function createAll() {
  await cluster.add(3);
  const [admin, ...clients] = await cluster.connect(7);
  await admin.createBucket(bucketName, { consistent: true });
  const buckets = clients.map((client) => client.bucket(bucketName));
  await openAccounts(buckets[0]);
  await createRecords(buckets[0]);
  for (const key of fillerKeys) await buckets[0].set(key, "x".repeat(fillerBytes));
  const transfers = new AccountLoad({ transferrers: buckets.slice(2), auditors: [buckets[1]] });
  const renames = new RenameLoad(buckets[0]);
  try {
    await measureWithoutFaults(renames);
    assert.deepEqual([...transfers.failures, ...renames.failures], [], "failures without a fault");
    for (let round = 0; round === 0 || files.length < backupCount; round++)
      for (const [name, inject] of Object.entries(faultsOf(admin, round))) {
        if (round > 0 && files.length >= backupCount) break;
        await backUpDuring(inject);
        log(`${name}: ${files.length} backups so far`);
      }
  } finally {
    await Promise.all([transfers.stop(), renames.stop()]);
  }
  for (const line of transfers.describe()) log(line);
  log(`${renames.count} renames`);
  await waitFor("every snapshot to close", async () => (await openSnapshots()) === 0, {
    timeoutMs: scaled(60_000),
    intervalMs: 1_000,
  });
}

async function measureWithoutFaults(renames) {
  // The first renames elect leaders.
  await waitFor("renames", () => renames.count > 100);
  renames.takeLongestMs();
  await sleep(10_000);
  log(`longest rename without backups: ${renames.takeLongestMs()} ms`);
  let longestHoldMs = 0;
  while (files.length < backupCount / 5) {
    const before = await readMetric("everwrite_snapshot_hold_seconds_total");
    await backUp();
    for (const [at, total] of (await readMetric("everwrite_snapshot_hold_seconds_total")).entries())
      longestHoldMs = Math.max(longestHoldMs, Math.round(1_000 * (total - before[at])));
  }
  log(`longest rename during ${files.length} backups: ${renames.takeLongestMs()} ms`);
  log(`longest hold for one backup: ${longestHoldMs} ms`);
}

function faultsOf(admin, round) {
  const nodeAt = (offset) => cluster.nodes[(round + offset) % cluster.nodes.length];
  return {
    "kill kvctl": killKvctl,
    "kill a node": () => cluster.restart(nodeAt(0), "SIGKILL", () => sleep(5_000)),
    "pause a node": () => cluster.whileFrozen([nodeAt(1)], () => sleep(3_000)),
    "restart each node": () => cluster.restartEach(),
    "wipe a node": () => cluster.restart(nodeAt(2), "SIGKILL", () => cluster.wipe(nodeAt(2))),
    "join a node": () => cluster.join(admin),
    "decommission a node": () => cluster.leave(admin, cluster.nodes[2]),
  };
}

async function backUpDuring(inject) {
  let isOver = false;
  const fault = sleep(1_000 * Math.random())
    .then(inject)
    .finally(() => {
      isOver = true;
    });
  const repeat = async () => {
    for (let count = 0; !isOver && count < backupCount / 6; count++) await backUp();
  };
  await Promise.all([fault, repeat()]);
  await cluster.waitUntilHealthy();
}

function createArguments(file, rate) {
  const flags = ["--allow-degraded", "--wait", "100ms", "--rate", rate, "--json"];
  return ["-e", cluster.addresses.join(), "backup", "create", file, ...flags];
}

async function backUp() {
  const file = join(directory, `${files.length}.backup`);
  const { code, stderr } = await build.kvctl(createArguments(file, "4MiB"));
  if (stderr.includes("SNAPSHOT")) log(`  ${stderr.trim()}`);
  if (code === 0 || code === 9) files.push(file);
  else {
    // A backup that began on a healthy cluster needs every owner for the ordinary buckets.
    assert.match(
      stderr,
      /a backup reads every owner|CONNECTION_LOST/,
      `create exited ${code}: ${stderr}`,
    );
    log(`  failed: ${stderr.trim()}`);
  }
}

async function killKvctl() {
  const args = createArguments(join(directory, "killed"), "1KiB");
  const run = spawnKvctl(args, { kvctl: build.kvctlPath });
  await waitFor("two open snapshots", async () => (await openSnapshots()) > 1).finally(() =>
    run.end("SIGKILL"),
  );
}

function readMetric(name) {
  const read = async (address) => {
    const text = await (await fetch(`http://${address}/metrics`)).text();
    return Number(text.match(new RegExp(`^${name}\\S* (\\S+)`, "m"))[1]);
  };
  return Promise.all(cluster.addresses.map(read));
}

async function openSnapshots() {
  return Math.max(...(await readMetric("everwrite_snapshots_open")));
}

async function restoreAll() {
  const address = await reserveAddress();
  const flags = ["--data", join(directory, "target"), "--listen", address, "--n", "1"];
  const node = await build.serve(flags);
  const { connect } = await build.import();
  const client = await connect(address, { keyEncoding: "utf8", valueEncoding: "utf8" });
  try {
    for (const file of files) {
      const result = await build.output(["-e", address, "backup", "restore", file, "--json"]);
      assert.deepEqual(JSON.parse(result).snapshot?.buckets, [bucketName], `${file}: no snapshot`);
      const entries = await client.bucket(bucketName).scan().toArray();
      const balances = entries.flatMap(([key, found]) => (key.startsWith("account") ? found : []));
      assert.equal(sumOf(balances), expectedSum, `${file} has another sum`);
      const found = entries.flatMap(([key]) => key.split("/")[1] ?? []);
      assert.deepEqual(found.sort(), records.toSorted(), `${file} lacks or repeats a record`);
      await client.bucket(bucketName).clear();
    }
    log(`each of ${files.length} backups restored a sum of ${expectedSum}, and every record once`);
  } finally {
    await client.close();
    await node.end("SIGKILL");
  }
}
