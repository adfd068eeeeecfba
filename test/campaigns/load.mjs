/**
 * `npm run campaign -- load [--keys 5000000] [--value 100] [--directory DIR]` loads 16-byte keys
 * into an engine with default options, reopens it and verifies every entry. Exits 1 if the RSS of
 * the process reaches 512 MiB or the p99 event-loop delay reaches 20 ms.
 */
import { createHash } from "node:crypto";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { openEngine } from "../../dist/native-free-engine/index.js";
import { measureLoopDelay } from "../support/loop-delay.mjs";

const { values } = parseArgs({
  options: {
    keys: { type: "string", default: "5000000" },
    value: { type: "string", default: "100" },
    directory: { type: "string" },
  },
});
const keys = Number(values.keys);
const valueBytes = Number(values.value);
const batchSize = 1000;
const concurrency = 2;
const memoryBytesMax = 512 << 20;
const delayMsMax = 20;
/** An odd multiplier makes i * stride mod 2^32 a permutation: keys are unique and scattered. */
const stride = 2654435761;

const directory = values.directory ?? mkdtempSync(join(tmpdir(), "everwrite-load-"));
const filler = createHash("sha512")
  .update("everwrite")
  .digest("hex")
  .repeat(1 + valueBytes / 128);
const failures = [];

try {
  await runPhase("load", load);
  await runPhase("reopen and verify", verify);
} finally {
  if (values.directory === undefined) rmSync(directory, { recursive: true, force: true });
}
if (failures.length > 0) console.log(`FAILED, over the limit: ${failures.join(", ")}`);
process.exitCode = failures.length > 0 ? 1 : 0;

/** Runs `work` and prints its throughput, peak memory and event-loop delay. */
async function runPhase(name, work) {
  const delays = measureLoopDelay();
  let peak = 0;
  const sampling = setInterval(() => {
    peak = Math.max(peak, process.memoryUsage.rss());
  }, 50);
  const startedAt = performance.now();
  const detail = await work();
  const seconds = (performance.now() - startedAt) / 1000;
  const { total, own, waitedMs } = delays.stop();
  clearInterval(sampling);
  console.log(`${name}: ${formatCount(keys / seconds)} keys/s in ${seconds.toFixed(1)} s${detail}`);
  console.log(`  memory peak ${mebibytes(peak)}, loop delay ${formatDelay(total)}`);
  console.log(
    `  excluding ${(waitedMs / 1000).toFixed(1)} s of waiting for a CPU: ${formatDelay(own)}`,
  );
  if (peak >= memoryBytesMax) failures.push(`memory during ${name}`);
  // On a busy machine, exclude the time spent waiting for a CPU from the event-loop delay. The
  // machine counts as busy if that time exceeds 2 % of the run (20 ms per second).
  const delay = waitedMs > 20 * seconds ? own : total;
  if (delay.p99 >= delayMsMax) failures.push(`loop delay during ${name}`);
}

function formatDelay({ p50, p99, max }) {
  return `p50 ${p50.toFixed(1)} p99 ${p99.toFixed(1)} max ${max.toFixed(1)} ms`;
}

function formatCount(n) {
  return Math.round(n).toLocaleString("en");
}

async function load() {
  const engine = await openEngine(directory);
  let next = 0;
  const loader = async () => {
    while (next < keys) {
      const from = next;
      next = Math.min(keys, from + batchSize);
      const batch = [];
      for (let i = from; i < next; i++) {
        const n = Math.imul(i, stride) >>> 0;
        batch.push({ type: "put", key: keyOf(n), value: valueFor(n) });
      }
      await engine.batch(batch);
    }
  };
  await Promise.all(Array.from({ length: concurrency }, loader));
  await engine.flush();
  const { writeAmplification, stallMs } = engine.stats();
  await engine.close();
  return (
    `; write amplification ${writeAmplification.toFixed(2)}, ` +
    `write stalls ${(stallMs / 1000).toFixed(1)} s`
  );
}

async function verify() {
  const engine = await openEngine(directory);
  let seen = 0;
  let previousKey = "";
  const scan = engine.scan();
  for (;;) {
    const pairs = await scan.nextMany(1000);
    if (pairs.length === 0) break;
    for (const [key, value] of pairs) {
      const text = Buffer.from(key.buffer, key.byteOffset, key.length).latin1Slice();
      if (text <= previousKey) throw new Error(`keys out of order: ${previousKey}, ${text}`);
      previousKey = text;
      check(text, value);
    }
    seen += pairs.length;
  }
  if (seen !== keys) throw new Error(`${seen} keys found, ${keys} were written`);
  for (let i = 0; i < keys; i += 97) {
    const n = Math.imul(i, stride) >>> 0;
    check(keyOf(n), await engine.get(keyOf(n)));
  }
  await engine.close();
  return "";
}

function check(key, value) {
  const n = Number(key.slice(4));
  const expected = valueFor(n);
  if (
    value !== undefined &&
    Buffer.from(value.buffer, value.byteOffset, value.length).latin1Slice() === expected
  )
    return;
  throw new Error(`the value of ${key} is wrong`);
}

function keyOf(n) {
  return `key:${String(n).padStart(12, "0")}`;
}

function valueFor(n) {
  const head = `${n} `;
  const from = n % 64;
  return head + filler.slice(from, from + valueBytes - head.length);
}

function mebibytes(bytes) {
  return `${Math.round(bytes / 2 ** 20)} MiB`;
}
