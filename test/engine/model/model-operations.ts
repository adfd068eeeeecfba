/**
 * Operations of the engine's model test. An operation runs on both the engine and the reference
 * model, and compares the results. Each step has its own random seed, so removing a step from a
 * failing sequence does not change the other steps.
 */
import { destroyDatabase } from "../../../native-free-engine/destroy.ts";
import { pick } from "../../support/random.ts";
import { checkCosts, checkSpace } from "./model-costs.ts";
import type { ModelDriver } from "./model-driver.ts";
import { hexPreview, pairsIn, valueIn } from "./model-oracle.ts";
import * as reads from "./model-reads.ts";
import {
  awaitWrite,
  issueBatch,
  issueBurst,
  issueDelete,
  issueInFlight,
  issuePut,
  type Random,
  randomTtl,
} from "./model-writes.ts";

type Operation = (driver: ModelDriver, random: Random) => Promise<void> | void;

/** Relative frequency of each operation. Presets can override it. */
export const defaultWeights: Readonly<Record<string, number>> = {
  put: 60,
  delete: 15,
  expiring: 5,
  batch: 12,
  burst: 10,
  clear: 0.5,
  costs: 0.5,
  advance: 4,
  get: 20,
  getMany: 6,
  has: 4,
  getWhileWriting: 6,
  scan: 10,
  openScan: 5,
  readScan: 20,
  seekScan: 5,
  closeScan: 2,
  snapshot: 3,
  closeSnapshot: 2,
  flush: 3,
  compact: 2,
  compactBeside: 2,
  reclaim: 8,
  idle: 2,
  checkpoint: 1,
  openReader: 1,
  closeReader: 1,
  compareAll: 1,
  reopen: 1.5,
  reopenInFlight: 1,
  kill: 1.5,
  power: 1.5,
};

export const operations: Readonly<Record<string, Operation>> = {
  put: (driver, random) => awaitWrite(driver, issuePut(driver, random)),
  delete: (driver, random) => awaitWrite(driver, issueDelete(driver, random)),
  expiring: (driver, random) => awaitWrite(driver, issuePut(driver, random, randomTtl(random))),
  batch: (driver, random) => awaitWrite(driver, issueBatch(driver, random)),
  burst,
  async clear(driver, random) {
    // Most ranges are narrow, so that they leave a little garbage in many files.
    const all = pairsIn(driver.currentView, {}).map(([key]) => key);
    const from = pick(random, all.length);
    const narrow = { gte: all[from] ?? "", lte: all[from + pick(random, all.length / 2)] ?? "" };
    const bounds = pick(random, 8) === 0 ? reads.randomBounds(driver, random) : narrow;
    const keys = pairsIn(driver.currentView, bounds).map(([key]) => key);
    const count = await driver.engine.clear(reads.rangeOf(bounds));
    if (count !== keys.length) throw new Error(`clear: got ${count}, want ${keys.length}`);
    const changes = keys.map((key) => ({ key, stored: undefined }));
    if (count > 0) driver.acknowledge({ changes, promise: Promise.resolve(), sync: false });
  },
  async load(driver, random) {
    const issued = Array.from({ length: 300 }, () => issuePut(driver, random));
    await Promise.all(issued.map(({ promise }) => promise));
    const changes = issued.flatMap((one) => one.changes);
    driver.acknowledge({ changes, promise: Promise.resolve(), sync: false });
    // The last synced write made an unknown part of the others durable.
    await driver.engine.flush();
    driver.markDurable();
  },
  costs: checkCosts,
  /** Closes the engine as a short program does, and checks the size that it leaves. */
  async briefRun(driver, random) {
    await driver.reopen([]);
    for (let left = 1 + pick(random, 10); left > 0; left--)
      await awaitWrite(driver, (pick(random, 4) === 0 ? issueDelete : issuePut)(driver, random));
    await driver.reopen([]);
    checkSpace(driver, 2);
  },
  advance: (driver, random) => driver.clock.advanceWall(1 + pick(random, 400)),
  get: reads.get,
  getMany: reads.getMany,
  has: reads.has,
  getWhileWriting: reads.getWhileWriting,
  scan: reads.scan,
  openScan: reads.openScan,
  readScan: reads.readScan,
  seekScan: reads.seekScan,
  closeScan: reads.closeScan,
  snapshot: reads.takeSnapshot,
  closeSnapshot: reads.closeSnapshot,
  async flush(driver) {
    await driver.engine.flush();
    driver.markDurable();
  },
  async compact(driver, random) {
    await driver.engine.compact(reads.rangeOf(reads.randomBounds(driver, random)));
    driver.markDurable();
  },
  compactBeside(driver, random) {
    if (!driver.hasCapacity(driver.backgroundTasks)) return;
    const compacting = driver.engine.compact(reads.rangeOf(reads.randomBounds(driver, random)));
    compacting.catch(() => {});
    driver.backgroundTasks.push(compacting);
  },
  /** Starts an expiry check or a full check. Half of the checks overlap the following steps. */
  async reclaim(driver, random) {
    driver.clock.advance(pick(random, 3) === 0 ? 1000 : 60_000);
    const check = driver.clock.runDueTimers();
    if (pick(random, 2) === 0) await check;
    const { backgroundError } = driver.engine.stats();
    if (backgroundError !== undefined) throw backgroundError;
  },
  idle: (driver, random) => driver.clock.sleep(1 + pick(random, 200)),
  checkpoint: checkpointAndCompare,
  async openReader(driver) {
    if (!driver.hasCapacity(driver.readers)) return;
    const engine = await driver.openAt("/db", { readOnly: true });
    driver.readers.push({ engine, state: driver.state });
  },
  async closeReader(driver, random) {
    const [reader] = driver.readers.splice(pick(random, driver.readers.length), 1);
    await reader?.engine.close();
  },
  async compareAll(driver) {
    await driver.compareAll();
    await driver.awaitBackgroundTasks();
  },
  reopen: (driver) => driver.reopen([]),
  reopenInFlight: (driver, random) => driver.reopen(issueBurst(driver, random)),
  async kill(driver, random) {
    const unacked = await issueInFlight(driver, random);
    await driver.crash({ survival: 1, random }, unacked);
  },
  async power(driver, random) {
    const unacked = await issueInFlight(driver, random);
    await driver.crash({ survival: [0, 0.5, 0.9][pick(random, 3)]!, random }, unacked);
  },
};

/**
 * Issues concurrent writes and reads one key while they are in flight. The read must return the old
 * value or one of the new values.
 */
async function burst(driver: ModelDriver, random: Random): Promise<void> {
  const issued = issueBurst(driver, random);
  if (pick(random, 2) === 0) await undefined;
  const key = driver.preset.key(random);
  const seen = await driver.getSync(key);
  const possible = [valueIn(driver.currentView, key)];
  for (const change of issued.flatMap((one) => one.changes)) {
    if (change.key === key) possible.push(change.stored?.value);
  }
  if (!possible.some((value) => hexPreview(value) === hexPreview(seen))) {
    throw new Error(
      `getSync in a burst: ${hexPreview(key)} has unexpected value ${hexPreview(seen)}`,
    );
  }
  for (const one of issued) await awaitWrite(driver, one);
}

async function checkpointAndCompare(driver: ModelDriver, random: Random): Promise<void> {
  const directory = driver.freshDirectory();
  const copying = driver.engine.checkpoint(directory);
  const state = driver.state;
  const racing = pick(random, 2) === 0 ? issuePut(driver, random) : undefined;
  await copying;
  if (racing !== undefined) await awaitWrite(driver, racing);
  const copy = await driver.openAt(directory, {});
  const time = driver.clock.now();
  const states = racing === undefined ? [state] : [state, driver.state];
  // The checkpoint may or may not include the concurrent write.
  try {
    await driver.compareWith(copy, { state: states[0]!, time });
  } catch (error) {
    if (states.length === 1) throw error;
    await driver.compareWith(copy, { state: states[1]!, time });
  }
  await copy.close();
  await destroyDatabase(driver.disk, directory, driver.clock);
}
