/**
 * `npm run campaign -- blob-get` compares the CPU time of a get of a 4 KiB value with that of a bare
 * read into a new buffer. The values exceed the block cache 15 times, and are in the OS page cache.
 */
import { randomBytes } from "node:crypto";
import { fstatSync, mkdtempSync, openSync, readdirSync, readSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { openEngine } from "../../dist/native-free-engine/index.js";

const [count, valueBytes, rounds, readsPerRound] = [100_000, 4096, 61, 5_000];
const below = (limit) => Math.floor(Math.random() * limit);
const keys = Array.from({ length: count }, () => randomBytes(16));
const directory = mkdtempSync(join(tmpdir(), "everwrite-blob-get-"));
const db = await openEngine(directory, { cacheBytes: 26 << 20 });
try {
  for (let from = 0; from < count; from += 500)
    await db.putMany(keys.slice(from, from + 500).map((key) => [key, randomBytes(valueBytes)]));
  await db.compact();
  const files = readdirSync(directory)
    .filter((name) => name.endsWith(".blob"))
    .map((name) => openSync(join(directory, name)))
    .map((descriptor) => ({ descriptor, bytes: fstatSync(descriptor).size }));
  const readBare = () => {
    const { descriptor, bytes } = files[below(files.length)];
    const buffer = Buffer.allocUnsafeSlow(valueBytes);
    return readSync(descriptor, buffer, 0, valueBytes, below(bytes - valueBytes));
  };
  const samples = [];
  for (let round = 0; round < rounds; round++) {
    const bare = await cpuMicroseconds(readBare);
    const get = await cpuMicroseconds(() => db.get(keys[below(count)]));
    samples.push({ bare, get, ratio: bare / get });
  }
  const median = (name) =>
    samples
      .map((one) => one[name])
      .sort((a, b) => a - b)
      [rounds >> 1].toFixed(2);
  console.log(
    `bare read ${median("bare")} µs, get ${median("get")} µs, rate ratio ${median("ratio")}`,
  );
} finally {
  await db.close();
  rmSync(directory, { recursive: true });
}

async function cpuMicroseconds(read) {
  const before = process.cpuUsage();
  for (let i = 0; i < readsPerRound; i++) await read();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / readsPerRound;
}
