/**
 * `npm run campaign -- metrics-overhead [SECONDS]` measures the CPU cost of metrics per native
 * request. Three nodes run in a child process, from a copy of the build that can switch counting
 * off. Short rounds alternate between off and on, so that machine noise affects both alike. Exits 1
 * if the median overhead reaches 3 %.
 */
import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { connect } from "../../dist/src/index.js";

const concurrency = 64;
const updatesPerWorker = 2;
const requestsPerRound = 2 * concurrency * updatesPerWorker;

if (process.send === undefined) await measure(Number(process.argv[2] ?? 60));
else await serve(process.argv[2]);

async function measure(seconds) {
  assert(seconds > 0, "SECONDS must be a positive number");
  const directory = mkdtempSync(join(tmpdir(), "everwrite-metrics-"));
  process.on("exit", () => rmSync(directory, { recursive: true, force: true }));
  for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(130));
  copyBuildWithSwitch(directory);
  const child = fork(import.meta.filename, [directory]);
  const [address] = await once(child, "message");
  const scrape = async () => (await fetch(`http://${address}/metrics`)).text();
  const isBalanced = /^everwrite_transfers 0$.*^everwrite_partitions_under_replicated 0$/ms;
  while (!isBalanced.test(await scrape())) await sleep(100);
  const client = await connect(address);

  /** Returns the nodes' CPU time during `work`, in microseconds. */
  const cpuTimeOf = async (work, isCounting = true) => {
    child.send(isCounting);
    const [before] = await once(child, "message");
    await work();
    child.send(isCounting);
    const [after] = await once(child, "message");
    return after - before;
  };
  const round = () => Promise.all(Array.from({ length: concurrency }, (_, i) => update(client, i)));
  const [baselines, percentages, scrapes] = [[], [], []];
  const startedAt = performance.now();
  const progress = () => (performance.now() - startedAt) / (1000 * seconds);
  while (progress() < 1 || percentages.length < 20) {
    const isOnFirst = Math.random() < 0.5;
    const times = [await cpuTimeOf(round, isOnFirst), await cpuTimeOf(round, !isOnFirst)];
    const [on, off] = isOnFirst ? times : times.reverse();
    // The first quarter of the run warms up the JIT compiler.
    if (progress() < 0.25) continue;
    baselines.push(off / requestsPerRound);
    percentages.push(100 * (on / off - 1));
  }
  for (let i = 0; i < 30; i++) scrapes.push((await cpuTimeOf(scrape)) / 1000);
  await client.close();
  child.disconnect();

  // The 95 % confidence interval of a median, from the normal approximation of its rank.
  const margin = 0.98 / Math.sqrt(percentages.length);
  const [low, median, high] = [-margin, 0, margin].map((by) => quantile(percentages, 0.5 + by));
  console.log(`${percentages.length} pairs of rounds, ${requestsPerRound} requests per round`);
  console.log(`request without metrics: ${quantile(baselines, 0.5)} µs of CPU time on all nodes`);
  console.log(`overhead: ${median} % (95 % confidence interval: ${low} to ${high})`);
  console.log(`scrape: ${quantile(scrapes, 0.5)} ms of CPU time`);
  process.exitCode = median < 3 ? 0 : 1;
}

async function update(client, worker) {
  for (let i = 0; i < updatesPerWorker; i++) {
    const key = `key-${worker}-${i}`;
    const { context } = await client.get(key);
    await client.put(key, "v".repeat(100), { context });
  }
}

/** Copies the build, and makes its clock reads and counters depend on `globalThis.isCounting`. */
function copyBuildWithSwitch(directory) {
  const root = join(import.meta.dirname, "../..");
  for (const name of ["dist", "package.json"])
    cpSync(join(root, name), join(directory, name), { recursive: true });
  symlinkSync(join(root, "node_modules"), join(directory, "node_modules"), "junction");
  const path = join(directory, "dist/chunks/node.js");
  let code = readFileSync(path, "utf8");
  for (const [hook, valueIfOff] of [
    [/stats\[opOf\(command\)\]/, "undefined"],
    [/(?<=receivedAt = )performance\.now\(\)/, "0"],
  ]) {
    assert(hook.test(code), `the build no longer contains ${hook}; update this script`);
    code = code.replace(hook, `(globalThis.isCounting ? $& : ${valueIfOff})`);
  }
  writeFileSync(path, code);
}

/** The child process. Each message sets the switch, and is answered with the CPU time so far. */
async function serve(directory) {
  process.on("disconnect", () => process.exit());
  const { startNode } = await import(pathToFileURL(join(directory, "dist/src/index.js")));
  const start = (name, settings) =>
    startNode({
      data: join(directory, name),
      listen: "127.0.0.1:0",
      durability: "os",
      ...settings,
    });
  const { address } = await start("n1", { partitions: 16 });
  for (const name of ["n2", "n3"]) await start(name, { join: [address] });
  process.on("message", (isCounting) => {
    globalThis.isCounting = isCounting;
    const { user, system } = process.cpuUsage();
    process.send(user + system);
  });
  process.send(address);
}

function quantile(values, fraction) {
  const sorted = values.toSorted((a, b) => a - b);
  return Number(sorted[Math.floor(fraction * sorted.length)].toFixed(1));
}
