/**
 * `bench sizing blob-get` compares the CPU time of a get of a 4 KiB value with that of a bare
 * read into a new buffer. The values exceed the block cache 15 times, and are in the OS page cache.
 */

import { randomBytes } from "node:crypto";
import { fstatSync, openSync, readdirSync, readSync } from "node:fs";
import { join } from "node:path";
import { openEngine } from "../../native-free-engine/index.ts";
import { below, cpuMicros, type Measurement } from "./measurement.ts";

type Figure = "bare" | "get" | "ratio";

const [count, valueBytes, rounds, readsPerRound] = [100_000, 4096, 61, 5_000];

export async function measureBlobGet({ directory, print }: Measurement): Promise<void> {
  const keys = Array.from({ length: count }, () => randomBytes(16));
  const db = await openEngine(directory, { cacheBytes: 26 << 20 });
  try {
    for (let from = 0; from < count; from += 500)
      await db.putMany(keys.slice(from, from + 500).map((key) => [key, randomBytes(valueBytes)]));
    await db.compact();
    const files = readdirSync(directory)
      .filter((name) => name.endsWith(".blob"))
      .map((name) => openSync(join(directory, name), "r"))
      .map((descriptor) => ({ descriptor, bytes: fstatSync(descriptor).size }));
    const readBare = () => {
      const { descriptor, bytes } = files[below(files.length)]!;
      const buffer = Buffer.allocUnsafeSlow(valueBytes);
      return readSync(descriptor, buffer, 0, valueBytes, below(bytes - valueBytes));
    };
    const samples: Record<Figure, number>[] = [];
    for (let round = 0; round < rounds; round++) {
      const bare = await cpuMicros(readsPerRound, readBare);
      const get = await cpuMicros(readsPerRound, () => db.get(keys[below(count)]!));
      samples.push({ bare, get, ratio: bare / get });
    }
    const median = (name: Figure): string =>
      samples
        .map((one) => one[name])
        .sort((a, b) => a - b)
        [rounds >> 1]!.toFixed(2);
    print(`bare read ${median("bare")} µs, get ${median("get")} µs, rate ratio ${median("ratio")}`);
  } finally {
    await db.close();
  }
}
