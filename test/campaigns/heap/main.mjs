/**
 * `npm run campaign -- heap [--minutes 30] [--samples 60]` runs every kind of call on a directory of
 * `open`, while a second process also writes to it. Each sample prints the memory after a garbage
 * collection, and the size of the directory. Exits 1 if a call fails or has a wrong result, or if the
 * heap grows from the second quarter of the samples to the last.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep, setImmediate as yieldTurn } from "node:timers/promises";
import { parseArgs } from "node:util";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { open } from "../../../dist/src/index.js";
import { begin, conclude, log } from "../campaign.mjs";
import { loads, writeKeys } from "./loads.mjs";

const { values } = parseArgs({
  options: {
    minutes: { type: "string", default: "30" },
    samples: { type: "string", default: "60" },
  },
});
const [minutes, sampleCount] = [Number(values.minutes), Number(values.samples)];
assert(minutes > 0, `--minutes takes a positive number, got "${values.minutes}"`);
assert(sampleCount >= 4, `--samples takes a number from 4, got "${values.samples}"`);

/** Bounded caches and the memtable's index make the heap vary by a few MiB. */
const growthMiBMax = 5;
setFlagsFromString("--expose-gc");
const collectGarbage = runInNewContext("gc");
const directory = begin("heap");
const data = join(directory, "data");
const problems = [];
let isRunning = true;
let roundCount = 0;

const db = await open(data, { timeoutMs: 60_000 });
await writeKeys(db);
const stopSecondProcess = startSecondProcess();
const running = Object.entries(loads).map(runLoad);
const heapSizes = [];
while (heapSizes.length < sampleCount && problems.length === 0) {
  await sleep((minutes * 60_000) / sampleCount);
  heapSizes.push(await takeSample());
}
isRunning = false;
await Promise.all([...running, stopSecondProcess()]);
await db.close();
if (problems.length === 0) checkGrowth();
conclude("heap", directory, problems);

async function runLoad([name, runRound]) {
  try {
    for (let round = 0; isRunning; round++, roundCount++) {
      await runRound(db, round);
      await yieldTurn();
    }
  } catch (cause) {
    problems.push(new Error(`the load "${name}" failed`, { cause }));
  }
}

/** Returns a function that stops the process. Its output is not kept, because that would grow the heap. */
function startSecondProcess() {
  const args = [join(import.meta.dirname, "../sharing/worker.mjs"), data, "second", "close"];
  const child = spawn(process.execPath, args, { stdio: ["pipe", "pipe", "inherit"] });
  const closed = once(child, "close");
  createInterface(child.stdout).on("line", (line) => {
    if (line !== "ok") problems.push(`a call of the second process failed: ${line}`);
  });
  return async () => {
    child.stdin.end();
    const [code] = await closed;
    if (code !== 0) problems.push(`the second process exited ${code}`);
  };
}

/** Returns the size of the heap in MiB. */
async function takeSample() {
  // The second collection frees what the finalizers of the first have released.
  collectGarbage();
  await yieldTurn();
  collectGarbage();
  const { heapUsed, arrayBuffers, rss } = process.memoryUsage();
  const sizeOf = (name) => statSync(join(data, name), { throwIfNoEntry: false })?.size ?? 0;
  const disk = readdirSync(data).reduce((bytes, name) => bytes + sizeOf(name), 0);
  const sizes = Object.entries({ heap: heapUsed, buffers: arrayBuffers, RSS: rss, disk }).map(
    ([name, bytes]) => `${name} ${(bytes / 2 ** 20).toFixed(1)} MiB`,
  );
  log(`${roundCount} rounds, ${sizes.join(", ")}`);
  return heapUsed / 2 ** 20;
}

/** Compares the smallest samples, because a leak raises every sample. */
function checkGrowth() {
  const quarter = Math.floor(sampleCount / 4);
  const early = Math.min(...heapSizes.slice(quarter, 2 * quarter));
  const late = Math.min(...heapSizes.slice(-quarter));
  const summary = `the heap had ${early.toFixed(1)} MiB in the second quarter, and ${late.toFixed(1)} MiB in the last`;
  if (late - early > growthMiBMax) problems.push(summary);
  else log(summary);
}
