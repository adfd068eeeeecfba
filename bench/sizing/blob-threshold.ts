/**
 * `bench sizing blob-threshold [MIB]` stores random values of several sizes, once in tables
 * and once in blob files. Prints the CPU time of writes, gets and scans with blob files, as a ratio.
 */

import { randomFillSync } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { openEngine } from "../../native-free-engine/index.ts";
import { withTempDirectory } from "../lib/cleanup.ts";
import { below, cpuMicros, type Measurement } from "./measurement.ts";

const keyOf = (i: number): string =>
  (Math.imul(i, 0x9e3779b1) >>> 0).toString(16).padStart(16, "0");

export async function measureBlobThreshold({
  directory,
  print,
  size = 800,
}: Measurement): Promise<void> {
  const run = (valueBytes: number, threshold: number) =>
    withTempDirectory(directory, (data) => measure(data, size * 2 ** 20, valueBytes, threshold));
  for (const valueBytes of [512, 1024, 2048, 4096]) {
    const inTables = await run(valueBytes, valueBytes + 1);
    const inBlobs = await run(valueBytes, valueBytes);
    const ratios = Object.keys(inTables).map((name) => {
      const figures = `${inBlobs[name]!.toFixed(1)} / ${inTables[name]!.toFixed(1)}`;
      return `${name} ${(inBlobs[name]! / inTables[name]!).toFixed(2)} (${figures})`;
    });
    print(`${String(valueBytes).padStart(4)} bytes: ${ratios.join("; ")}`);
  }
}

async function measure(
  directory: string,
  dataBytes: number,
  valueBytes: number,
  blobValueBytesMin: number,
): Promise<Record<string, number>> {
  const randomBytes = randomFillSync(new Uint8Array(8 << 20));
  const db = await openEngine(directory, { blobValueBytesMin });
  const count = Math.floor(dataBytes / valueBytes / 100) * 100;
  const put = (i: number) => {
    const at = below(randomBytes.length - valueBytes);
    return {
      type: "put" as const,
      key: keyOf(i),
      value: randomBytes.subarray(at, at + valueBytes),
    };
  };
  // Loads every key, then overwrites as many random keys. Includes the background work.
  const write = async () => {
    for (let from = 0; from < 2 * count; from += 100) {
      const indexOf = (i: number) => (from < count ? from + i : below(count));
      await db.batch(Array.from({ length: 100 }, (_, i) => put(indexOf(i))));
    }
    for (let idleChecks = 0; idleChecks < 25; await sleep(100))
      idleChecks = db.stats().backgroundJobs === 0 ? idleChecks + 1 : 0;
  };
  const scan = async () => {
    const entries = db.scan({ gte: keyOf(below(count)), limit: 50 });
    await entries.nextMany(50);
    await entries.close();
  };
  try {
    return {
      "put µs": (await cpuMicros(1, write)) / (2 * count),
      "bytes written": db.stats().writeAmplification,
      "get µs": await cpuMicros(100_000, () => db.get(keyOf(below(count)))),
      "scan µs": await cpuMicros(4000, scan),
    };
  } finally {
    await db.close();
  }
}
