/** Checks the bounds on disk space and I/O of docs/guarantees.md, after any sequence of steps. */
import { databasePath, type ModelDriver } from "./model-driver.ts";
import { bytesOf, pairsIn } from "./model-oracle.ts";
import { randomBounds, rangeOf } from "./model-reads.ts";
import type { Random } from "./model-writes.ts";

const entryOverheadBytes = 32;
/** Two full checks, the second of which finds the database idle, and time to free the garbage. */
const idleSteps = 6;
const idleStepMs = 10_001;

export async function checkCosts(driver: ModelDriver, random: Random): Promise<void> {
  await driver.closeHandles();
  await idle(driver);
  checkSpace(driver, 1);
  const { operations } = driver.disk;
  await idle(driver);
  if (driver.disk.operations !== operations) throw new Error("an idle engine still writes");
  await checkReads(driver, random);
}

/** `factor` is 2 for a program that opens the database briefly. */
export function checkSpace(driver: ModelDriver, factor: number): void {
  const { preset, currentView } = driver;
  const pairs = pairsIn(currentView, {});
  const liveBytes = sum(
    pairs.map(([key, value]) => key.length + value.length + entryOverheadBytes),
  );
  const bytes = directoryBytes(driver);
  const bytesMax =
    factor * (1.25 * liveBytes + preset.options.memtableBytes!) + metadataBytes(driver);
  if (bytes > bytesMax) throw new Error(`${liveBytes} live bytes take ${bytes}, over ${bytesMax}`);
}

async function checkReads(driver: ModelDriver, random: Random): Promise<void> {
  const bounds = randomBounds(driver, random);
  const pairs = pairsIn(driver.currentView, bounds);
  const blobBytesReadBy = async (read: () => Promise<unknown>): Promise<number> => {
    const before = driver.blobBytesRead;
    await read();
    return driver.blobBytesRead - before;
  };
  const drain = async (items: AsyncIterable<unknown>) => {
    for await (const _ of items);
  };
  const { engine } = driver;
  const range = rangeOf(bounds);
  if ((await blobBytesReadBy(() => drain(engine.keys(range)))) > 0)
    throw new Error("keys() read a blob file");
  const bytesMax = 2 * sum(pairs.map(([, value]) => value.length + entryOverheadBytes));
  const scanned = await blobBytesReadBy(() => drain(engine.scan(range)));
  const got = await blobBytesReadBy(() => engine.getMany(pairs.map(([key]) => bytesOf(key))));
  if (Math.max(scanned, got) > bytesMax)
    throw new Error(`a scan read ${scanned} bytes and getMany ${got}, over ${bytesMax}`);
}

async function idle({ clock, engine }: ModelDriver): Promise<void> {
  for (let step = 0; step < idleSteps; step++) {
    clock.advance(idleStepMs);
    await clock.runDueTimers();
    do await clock.sleep(0);
    while (engine.stats().backgroundJobs > 0);
  }
}

/** Excludes the manifest and the zeros that follow a synced WAL, which have constant limits. */
function directoryBytes({ disk, engine }: ModelDriver): number {
  const paths = disk.files().filter((path) => path.startsWith(databasePath));
  const dataPaths = paths.filter((path) => !/MANIFEST|\.log$/.test(path));
  return sum(dataPaths.map((path) => disk.bytesOf(path).length)) + engine.stats().logBytes;
}

/**
 * The presets' tiny tables and blocks have far more metadata than real ones. A table's properties
 * and index repeat a key for each block, and its first and last.
 */
function metadataBytes(driver: ModelDriver): number {
  const { levels } = driver.engine.stats();
  const keyBytes = Math.max(0, ...[...driver.state.keys()].map(({ length }) => length));
  const { blockBytes = 4096 } = driver.preset.tuning ?? {};
  const blockCount = sum(levels.map(({ bytes, entries }) => Math.min(entries, bytes / blockBytes)));
  return (
    sum(levels.map(({ tables }) => tables * (1024 + 4 * keyBytes))) + blockCount * (32 + keyBytes)
  );
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, number) => total + number, 0);
}
