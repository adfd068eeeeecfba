/**
 * `bench sizing compression` loads and compacts cities.json with each compression setting.
 * Prints the size on disk, the CPU time, and the point read rate with and without a block cache.
 */

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { openEngine } from "../../native-free-engine/index.ts";
import type { Measurement } from "./measurement.ts";

const readsMax = 100_000;
const compressions = ["none", "values", "deflate"] as const;

type Entries = readonly (readonly [key: string, value: string])[];

export async function measureCompression({ directory, print }: Measurement): Promise<void> {
  const file = createRequire(import.meta.url).resolve("cities.json/cities.json");
  const cities: { country: string; name: string }[] = JSON.parse(readFileSync(file, "utf8"));
  const entries: Entries = cities.map((city, i) => [
    `${city.country}:${city.name.slice(0, 40)}:${i}`,
    JSON.stringify(city),
  ]);
  for (const name of compressions)
    print(`${name.padEnd(8)} ${await measure(join(directory, name), entries, name)}`);
}

async function measure(
  directory: string,
  entries: Entries,
  compression: (typeof compressions)[number],
): Promise<string> {
  const cpu = process.cpuUsage();
  const db = await openEngine(directory, { compression });
  for (let i = 0; i < entries.length; i += 1000) {
    const batch = entries.slice(i, i + 1000);
    await db.batch(batch.map(([key, value]) => ({ type: "put", key, value })));
  }
  await db.compact();
  const { user, system } = process.cpuUsage(cpu);
  const { levels, blobBytes } = db.stats();
  const bytes = levels.reduce((sum, level) => sum + level.bytes, blobBytes);
  await db.close();
  const cached = await readRate(directory, entries, 256 << 20);
  const uncached = await readRate(directory, entries, 0);
  return [
    `${(bytes / (1 << 20)).toFixed(1)} MiB on disk`,
    `${((user + system) / 1e6).toFixed(2)} s of CPU to load and compact`,
    `${cached} getSync/s cached, ${uncached} uncached`,
  ].join("; ");
}

async function readRate(directory: string, entries: Entries, cacheBytes: number): Promise<string> {
  const db = await openEngine(directory, { cacheBytes, readOnly: true });
  const reads = Math.min(readsMax, entries.length);
  const keyAt = (i: number): string => entries[(i * 7919) % entries.length]![0];
  for (let i = 0; i < reads; i++) db.getSync(keyAt(i));
  const startedAt = performance.now();
  for (let i = 0; i < reads; i++) db.getSync(keyAt(i));
  const rate = (reads / (performance.now() - startedAt)) * 1000;
  await db.close();
  return Math.round(rate).toLocaleString("en");
}
