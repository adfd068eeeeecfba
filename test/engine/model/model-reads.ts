/** Read operations of the model test: point reads and scans, with and without snapshots. */
import type { Range } from "../../../native-free-engine/api.ts";
import { pick } from "../../support/random.ts";
import type { ModelDriver, OpenScan } from "./model-driver.ts";
import {
  bytesOf,
  hexPreview,
  type OracleBounds,
  type OracleView,
  pairsIn,
  valueIn,
} from "./model-oracle.ts";
import { awaitWrite, issuePut, keyInput, overwriteBuffers, type Random } from "./model-writes.ts";

export async function get(driver: ModelDriver, random: Random): Promise<void> {
  const { snapshot, view } = randomView(driver, random);
  for (let left = 1 + pick(random, 4); left > 0; left--) {
    const key = randomReadKey(driver, random);
    const bytes = keyInput(key, random);
    const expected = valueIn(view, key);
    const result = driver.engine.get(bytes, { snapshot });
    overwriteBuffers(bytes);
    const value = await result;
    driver.expectValue(value, expected, `get ${hexPreview(key)}`);
    driver.expectValue(await driver.getSync(key, snapshot), expected, "getSync");
    if (value !== undefined && expected !== undefined) driver.retain(value, expected);
  }
}

export async function getMany(driver: ModelDriver, random: Random): Promise<void> {
  const { snapshot, view } = randomView(driver, random);
  const count = pick(random, 10) === 0 ? 300 : pick(random, 20);
  const keys = Array.from({ length: count }, () => randomReadKey(driver, random));
  const pending = driver.engine.getMany(keys.map(bytesOf), { snapshot });
  // getMany must not see a write issued after the call.
  const racing = issuePut(driver, random);
  const values = await pending;
  await awaitWrite(driver, racing);
  for (const [i, key] of keys.entries()) {
    driver.expectValue(values[i], valueIn(view, key), `getMany ${hexPreview(key)}`);
  }
}

export async function has(driver: ModelDriver, random: Random): Promise<void> {
  const { snapshot, view } = randomView(driver, random);
  const key = randomReadKey(driver, random);
  const result = await driver.engine.has(bytesOf(key), { snapshot });
  if (result !== (valueIn(view, key) !== undefined))
    throw new Error(`has ${hexPreview(key)}: ${result}`);
}

export async function getWhileWriting(driver: ModelDriver, random: Random): Promise<void> {
  const issued = issuePut(driver, random);
  await issued.promise;
  const { key, stored } = issued.changes[0]!;
  const result = driver.engine.get(bytesOf(key));
  const erased = driver.engine.delete(bytesOf(key));
  driver.expectValue(await result, stored!.value, `get ${hexPreview(key)} before its deletion`);
  await erased;
  driver.acknowledge(issued);
  const changes = [{ key, stored: undefined }];
  driver.acknowledge({ changes, promise: erased, sync: false });
}

export async function scan(driver: ModelDriver, random: Random): Promise<void> {
  const { snapshot, view } = randomView(driver, random);
  const bounds = randomBounds(driver, random);
  const limit = randomLimit(random, 20);
  const expected = pairsIn(view, bounds).slice(0, limit < 0 ? undefined : limit);
  const values = pick(random, 4) > 0;
  const { reverse } = bounds;
  const opened = driver.engine.scan({ ...rangeOf(bounds), reverse, limit, snapshot, values });
  const pairs = [];
  for await (const pair of opened) pairs.push(pair);
  const expectedPairs = expected.map(([key, value]) => [key, values ? value : none] as const);
  driver.expectPairs(pairs, expectedPairs, `scan ${describe(bounds)}`);
}

export function openScan(driver: ModelDriver, random: Random): void {
  if (!driver.hasCapacity(driver.scans)) return;
  const { snapshot, view } = randomView(driver, random);
  const bounds = randomBounds(driver, random);
  const limit = randomLimit(random, 40);
  const all = pairsIn(view, bounds);
  const { reverse } = bounds;
  const opened = driver.engine.scan({ ...rangeOf(bounds), reverse, limit, snapshot });
  const left = limit < 0 ? Number.POSITIVE_INFINITY : limit;
  driver.scans.push({ scan: opened, bounds, all, rest: all, left });
}

export async function readScan(driver: ModelDriver, random: Random): Promise<void> {
  const open = driver.pickFrom(driver.scans, random);
  if (open === undefined) return;
  const count = 1 + pick(random, 30);
  const pairs = await open.scan.nextMany(count);
  const expected = open.rest.slice(0, Math.min(count, open.left));
  driver.expectPairs(pairs, expected, `nextMany(${count}) of ${describe(open.bounds)}`);
  for (const [i, [, value]] of pairs.entries()) driver.retain(value, expected[i]![1]);
  open.rest = open.rest.slice(expected.length);
  open.left -= expected.length;
}

export function seekScan(driver: ModelDriver, random: Random): void {
  const open: OpenScan | undefined = driver.pickFrom(driver.scans, random);
  if (open === undefined) return;
  const target = randomReadKey(driver, random);
  const bytes = keyInput(target, random);
  open.scan.seek(bytes);
  overwriteBuffers(bytes);
  const from = open.all.findIndex(([key]) =>
    open.bounds.reverse === true ? key <= target : key >= target,
  );
  open.rest = from < 0 ? [] : open.all.slice(from);
}

export async function closeScan(driver: ModelDriver, random: Random): Promise<void> {
  const [open] = driver.scans.splice(pick(random, driver.scans.length), 1);
  await open?.scan.close();
  await open?.scan.close();
}

export function takeSnapshot(driver: ModelDriver): void {
  if (!driver.hasCapacity(driver.snapshots)) return;
  driver.snapshots.push({ snapshot: driver.engine.snapshot(), view: driver.currentView });
}

export async function closeSnapshot(driver: ModelDriver, random: Random): Promise<void> {
  const [open] = driver.snapshots.splice(pick(random, driver.snapshots.length), 1);
  await open?.snapshot.close();
}

/** Often returns 1, because such scans have their own read path. -1 means no limit. */
function randomLimit(random: Random, bound: number): number {
  if (pick(random, 3) > 0) return -1;
  const limit = pick(random, 2 * bound);
  return limit < bound ? limit : 1;
}

/** Picks the current state or an open snapshot. */
function randomView(driver: ModelDriver, random: Random) {
  const held = pick(random, 2) === 0 ? driver.pickFrom(driver.snapshots, random) : undefined;
  const view: OracleView = held?.view ?? driver.currentView;
  return { snapshot: held?.snapshot, view };
}

/**
 * Returns a random key to read. Usually the key comes from the same generator as written keys.
 * Sometimes it is truncated, extended by one byte, or replaced by a very low or very high key.
 */
function randomReadKey(driver: ModelDriver, random: Random): string {
  const key = driver.preset.key(random);
  switch (pick(random, 12)) {
    case 0:
      return key.slice(0, pick(random, key.length + 1));
    case 1:
      return key.length < 65536 ? `${key}\0` : key;
    case 2:
      return key.length < 65536 ? `${key}\xff` : key;
    case 3:
      return pick(random, 2) === 0 ? "" : "\xff\xff";
    default:
      return key;
  }
}

export function randomBounds(driver: ModelDriver, random: Random): OracleBounds {
  const bounds: { -readonly [Name in keyof OracleBounds]: OracleBounds[Name] } = {};
  if (pick(random, 2) === 0)
    bounds[pick(random, 2) === 0 ? "gt" : "gte"] = randomReadKey(driver, random);
  if (pick(random, 2) === 0)
    bounds[pick(random, 2) === 0 ? "lt" : "lte"] = randomReadKey(driver, random);
  if (pick(random, 2) === 0) bounds.reverse = true;
  return bounds;
}

export function rangeOf({ gt, gte, lt, lte }: OracleBounds): Range {
  return {
    ...(gt === undefined ? {} : { gt: bytesOf(gt) }),
    ...(gte === undefined ? {} : { gte: bytesOf(gte) }),
    ...(lt === undefined ? {} : { lt: bytesOf(lt) }),
    ...(lte === undefined ? {} : { lte: bytesOf(lte) }),
  };
}

function describe(bounds: OracleBounds): string {
  const parts = (["gt", "gte", "lt", "lte"] as const)
    .filter((name) => bounds[name] !== undefined)
    .map((name) => `${name} ${hexPreview(bounds[name])}`);
  return [...parts, bounds.reverse === true ? "backward" : "forward"].join(", ");
}

const none = new Uint8Array(0);
