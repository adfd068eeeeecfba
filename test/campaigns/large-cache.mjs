/**
 * `npm run campaign -- large-cache [GiB] [VALUE_BYTES]` fills a block cache of the given size from a
 * database that is 10 % larger, verifies every read, and prints CPU time, memory and the longest
 * garbage collection of each phase.
 */
import { randomBytes } from "node:crypto";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PerformanceObserver } from "node:perf_hooks";
import { openEngine } from "../../dist/native-free-engine/index.js";

const cacheBytes = Math.floor(Number(process.argv[2] ?? 5) * 2 ** 30);
const valueBytes = Number(process.argv[3] ?? 4096);
const keyCount = Math.ceil((1.1 * cacheBytes) / valueBytes);
/** These keys fit in the cache. */
const fittingKeyCount = Math.floor(0.8 * keyCount);
const sampleCount = 100_000;
const batchKeys = 1000;
const pool = randomBytes((1 << 20) + valueBytes);
const keyAt = (i) => String(i).padStart(16, "0");
const valueAt = (i) => pool.subarray(i % 1_000_003, (i % 1_000_003) + valueBytes);
const mebibytes = (bytes) => Math.round(bytes / 2 ** 20);

let gcMsMax = 0;
new PerformanceObserver((list) => {
  for (const { duration } of list.getEntries()) gcMsMax = Math.max(gcMsMax, duration);
}).observe({ entryTypes: ["gc"] });

async function withEngine(options, use) {
  const db = await openEngine(directory, options);
  try {
    await use(db);
  } finally {
    await db.close();
  }
}

async function load(db) {
  for (let first = 0; first < keyCount; first += batchKeys) {
    const indexes = Array.from({ length: batchKeys }, (_, i) => first + i);
    await db.batch(indexes.map((i) => ({ type: "put", key: keyAt(i), value: valueAt(i) })));
  }
  await db.flush();
}

async function measure(db, phase, count, pickKey) {
  gcMsMax = 0;
  const before = db.stats();
  const cpuBefore = process.cpuUsage();
  for (let read = 0; read < count; read++) {
    const i = pickKey(read);
    if (!valueAt(i).equals(await db.get(keyAt(i)))) throw new Error(`key ${i} has a wrong value`);
  }
  const { user, system } = process.cpuUsage(cpuBefore);
  const after = db.stats();
  const { rss, heapUsed } = process.memoryUsage();
  const figures = [
    `${((user + system) / count).toFixed(1)} µs of CPU a get`,
    `${((after.cacheMisses - before.cacheMisses) / count).toFixed(2)} misses a get`,
    `cache ${mebibytes(after.cacheBytes)} MiB`,
    `RSS ${mebibytes(rss)} MiB`,
    `heap ${mebibytes(heapUsed)} MiB`,
    `longest GC ${gcMsMax.toFixed(0)} ms`,
  ];
  console.log(`${phase}: ${figures.join(", ")}`);
}

const below = (bound) => () => Math.floor(Math.random() * bound);
const directory = mkdtempSync(join(tmpdir(), "everwrite-cache-"));
try {
  await withEngine({ compression: "none" }, load);
  await withEngine({ readOnly: true }, (db) =>
    measure(db, "default cache, random gets", sampleCount, below(fittingKeyCount)),
  );
  await withEngine({ readOnly: true, cacheBytes }, async (db) => {
    await measure(db, "first gets", batchKeys, (read) => read);
    await measure(db, "filling", fittingKeyCount, (read) => read);
    await measure(db, "random gets of those keys", sampleCount, below(fittingKeyCount));
    await measure(db, "other keys", keyCount - fittingKeyCount, (read) => fittingKeyCount + read);
    await measure(db, "random gets of all keys", sampleCount, below(keyCount));
  });
} finally {
  rmSync(directory, { recursive: true, force: true });
}
