/**
 * `bench sizing read-floor` compares the CPU time of an uncached get with its floor: a bare loop that
 * reads 4 KiB, computes its checksum and allocates the value. The files are in the OS page cache.
 */

import { closeSync, fstatSync, openSync, readdirSync, readSync } from "node:fs";
import { join } from "node:path";
import { checksum } from "../../native-free-engine/base/hash.ts";
import { openEngine } from "../../native-free-engine/index.ts";
import { medianAndRange } from "../lib/measurement.ts";
import { hashedKeyAt, randomValues } from "../lib/shapes.ts";
import { below, cpuMicros, type Measurement } from "./measurement.ts";

const [dataBytes, cacheBytes, blockBytes] = [100 << 20, 8 << 20, 4096];
const [rounds, readsPerRound, keysPerBatch] = [31, 5_000, 500];

export async function measureReadFloor({ directory, print }: Measurement): Promise<void> {
  for (const valueBytes of [100, blockBytes])
    print(`${valueBytes} B: ${await measure(join(directory, `${valueBytes}`), valueBytes)}`);
}

async function measure(directory: string, valueBytes: number): Promise<string> {
  const count = Math.floor(dataBytes / valueBytes);
  const values = randomValues(valueBytes);
  const db = await openEngine(directory, { cacheBytes });
  const files: { descriptor: number; bytes: number }[] = [];
  try {
    for (let from = 0; from < count; from += keysPerBatch) {
      const indexes = Array.from({ length: keysPerBatch }, (_, i) => from + i);
      await db.putMany(indexes.map((index) => [hashedKeyAt(index), values.valueAt(index, 0)]));
    }
    await db.compact();
    const isBlob = valueBytes === blockBytes;
    for (const name of readdirSync(directory)) {
      if (!name.endsWith(isBlob ? ".blob" : ".sst")) continue;
      const descriptor = openSync(join(directory, name), "r");
      files.push({ descriptor, bytes: fstatSync(descriptor).size });
    }
    const block = Buffer.allocUnsafeSlow(blockBytes);
    const readBare = (): Buffer => {
      const { descriptor, bytes } = files[below(files.length)]!;
      const buffer = isBlob ? Buffer.allocUnsafeSlow(blockBytes) : block;
      readSync(descriptor, buffer, 0, blockBytes, below(Math.max(1, bytes - blockBytes)));
      checksum(buffer, 0, blockBytes, 0);
      return isBlob ? buffer : Buffer.allocUnsafe(valueBytes);
    };
    const [floors, gets]: [number[], number[]] = [[], []];
    while (gets.length < rounds) {
      floors.push(await cpuMicros(readsPerRound, readBare));
      gets.push(await cpuMicros(readsPerRound, () => db.get(hashedKeyAt(below(count)))));
    }
    const [floor, get] = [floors, gets].map((times) => medianAndRange(times)!.median.toFixed(1));
    return `floor ${floor} µs, get ${get} µs`;
  } finally {
    for (const { descriptor } of files) closeSync(descriptor);
    await db.close();
  }
}
