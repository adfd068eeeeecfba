/**
 * `npm run campaign -- growth [--keys 2000000] [--callers 16] [--written-by DIR]` grows a directory of
 * `open` into three nodes while callers read, overwrite and delete its keys. It then kills the first node,
 * and compares every key of the other two. It fails if a call fails, the replicas do not converge, or a
 * key has another value or version than its last write gave it. With `--written-by`, the build in DIR
 * writes the directory.
 */
import assert from "node:assert/strict";
import { parseArgs } from "node:util";
import { Build, waitForConvergence } from "../compat/build.mjs";
import { ProcessCluster } from "../support/process-cluster.mjs";
import { begin, conclude, log } from "./campaign.mjs";

const { values } = parseArgs({
  options: {
    keys: { type: "string", default: "2000000" },
    callers: { type: "string", default: "16" },
    "written-by": { type: "string" },
  },
});
const [keyCount, callerCount] = [Number(values.keys), Number(values.callers)];
assert(callerCount > 0, `--callers takes a positive number, got "${values.callers}"`);
assert(keyCount >= callerCount, `--keys takes at least one key per caller, got "${values.keys}"`);

const keysPerBatch = 1_000;
const options = { timeoutMs: 60_000 };
/** By the number of each key: how often it was written, and its version unless it is deleted. */
const writeCounts = new Uint32Array(keyCount);
const versions = new Array(keyCount).fill(undefined);
const build = new Build();
const { open } = await build.import();
const directory = begin("growth");
const cluster = new ProcessCluster(build, directory, { founders: 1 });
const problems = [];

await run().catch((error) => problems.push(error));
await cluster.close();
conclude("growth", directory, problems);

async function run() {
  const [first] = await cluster.create(1);
  await writeDirectory(first.data);
  await cluster.start(first);
  await growUnderLoad();
  await cluster.stop(first, "SIGKILL");
  await using db = await open(`everwrite://${cluster.addresses.slice(1)}`, options);
  await compareAll(db, "the two new nodes");
}

function keyOf(number) {
  return `key/${String(number).padStart(12, "0")}`;
}

/** One value in 1,000 is large enough for a blob file. */
function expectedValueOf(number) {
  const padding = "x".repeat(number % 1_000 === 1 ? 10_000 : 60);
  return { number, writes: writeCounts[number], padding };
}

/** Writes all keys, then overwrites 2 % of them with a TTL, and deletes another 2 %. */
async function writeDirectory(path) {
  await using db = await (await new Build(values["written-by"]).import()).open(path, options);
  const write = async (numbers, writeOptions) => {
    for (const number of numbers) writeCounts[number] += 1;
    const entries = numbers.map((number) => [keyOf(number), expectedValueOf(number)]);
    for (const [i, { version }] of (await db.setMany(entries, writeOptions)).entries())
      versions[numbers[i]] = version;
  };
  const batchCount = Math.ceil(keyCount / keysPerBatch);
  for (let batch = 0; batch < batchCount; batch++) {
    // Each batch spans the whole key range, as a load in random order does.
    const numbers = Array.from({ length: keysPerBatch }, (_, i) => i * batchCount + batch).filter(
      (number) => number < keyCount,
    );
    await write(numbers);
    await write(
      numbers.filter((_, i) => i % 50 === 0),
      { ttlMs: 86_400_000 },
    );
    const deleted = numbers.filter((_, i) => i % 50 === 25);
    await db.deleteMany(deleted.map(keyOf));
    for (const number of deleted) versions[number] = undefined;
  }
  await compareAll(db, "the directory");
}

async function growUnderLoad() {
  await using db = await open(`everwrite://${cluster.addresses}`, options);
  let isGrown = false;
  let callCount = 0;
  // Each caller has its own keys, so it knows their state.
  const runCaller = async (caller) => {
    const ownCount = Math.floor(keyCount / callerCount);
    for (; !isGrown; callCount += 2)
      await readAndChange(db, caller + callerCount * Math.floor(Math.random() * ownCount));
  };
  const callers = Array.from({ length: callerCount }, (_, caller) =>
    runCaller(caller).catch((error) => problems.push(error)),
  );
  try {
    while (cluster.nodes.length < 3) {
      await cluster.join(db.client);
      log(`node ${cluster.nodes.length} has joined, after ${callCount} calls`);
    }
  } finally {
    isGrown = true;
    await Promise.all(callers);
  }
  await waitForConvergence(db.client, { timeoutMs: 600_000, intervalMs: 500 });
}

async function readAndChange(db, number) {
  const key = keyOf(number);
  const ifVersion = versions[number];
  checkKey(number, await db.get(key));
  if (ifVersion !== undefined && Math.random() < 0.2) {
    await db.delete(key, { ifVersion });
    versions[number] = undefined;
  } else {
    writeCounts[number] += 1;
    const condition = ifVersion === undefined ? { ifAbsent: true } : { ifVersion };
    versions[number] = (await db.set(key, expectedValueOf(number), condition)).version;
  }
}

function checkKey(number, { value, version }) {
  const isLive = versions[number] !== undefined;
  const expected = isLive ? [expectedValueOf(number), versions[number]] : [undefined];
  const found = value === undefined ? [undefined] : [value, version];
  assert.equal(JSON.stringify(found), JSON.stringify(expected), `${keyOf(number)} is wrong`);
}

async function compareAll(db, place) {
  let number = 0;
  let liveCount = 0;
  const skipDeleted = () => {
    while (number < keyCount && versions[number] === undefined) number += 1;
  };
  for await (const [key, found] of db.scan()) {
    skipDeleted();
    assert.equal(key, keyOf(number), `a scan of ${place} has ${key} in place of ${keyOf(number)}`);
    checkKey(number++, found);
    liveCount += 1;
  }
  skipDeleted();
  assert.equal(number, keyCount, `a scan of ${place} ends before ${keyOf(number)}`);
  assert.equal(await db.count(), liveCount, `the count of ${place} differs from its scan`);
  log(`${place}: all ${liveCount} keys have their values and versions`);
}
