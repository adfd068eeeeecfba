/** Runs the commands of `npm run bench` at a tiny size. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { scratch } from "../cli/run-kvctl.ts";
import { root } from "../support/root.ts";
import { isLongRun } from "../support/test-size.ts";
import { bench, benchPath } from "./run-bench.ts";

const short = "--rounds 1 --seconds 1";
const warm = `${short} --warm-up 1`;

async function expectOutput(line: string, output: RegExp, ...args: string[]): Promise<void> {
  const directory = scratch();
  const { code, stdout, stderr } = await bench(line, ...args, "--dir", directory);
  expect(code, stdout + stderr).toBe(0);
  expect(stdout).toMatch(output);
  expect(readdirSync(directory)).toEqual([]);
}

test.for([
  [`watch ${warm} --stores everwrite --viewers 3`, /^everwrite, 3( +[\d.,]+){8}$/m],
  [`watch ${warm} --stores everwrite-http --viewers 3`, /^everwrite-http, 3( +[\d.,]+){8}$/m],
  [`watch ${warm} --stores everwrite-redis --viewers 1`, /^everwrite-redis, 1 +[\d.,]+ +— /m],
  [`capacity ${short} --n 1000`, /^open and first get, ms +[\d.,]+$/m],
] as const)("bench %s prints its table and removes its data", ([line, output]) =>
  expectOutput(line, output),
);

test.runIf(isLongRun).for([
  ["micro engine", /^engine: random get +[1-9].*\nengine: sequential put +[1-9]/m],
  [`large ${short} --shapes 100b --n 1000 --peers none --pause 0`, /^uniform get, \/s +[1-9]/m],
  [`mixed ${short} --n 1000`, /^throughput, worst interval, \/s +[1-9]/m],
  ["loop --rounds 1 --n 4000 --peers none", /^puts ×128: delay max, ms +[\d.]+$/m],
  ["recovery --rounds 1 --n 1000", /^1,000 keys after a kill: open, ms +[\d.]+$/m],
  ["cold --rounds 1 --n 1000", /^gets ×128, \/s +[1-9]/m],
  [`open ${short} --no-peers`, /^scan of 20, 1 at once \(calls\/s\) +[1-9]/m],
  ["bulk --starts 1 --rounds 1 --turn 100 --n 2000", /^restore \(keys\) +[1-9]/m],
  [
    "bulk count pop-short --rounds 1 --turn 100 --n 2000 --cluster --no-peers",
    /^pop-short \(calls\) +[1-9]/m,
  ],
  [`apps ${short} --n 1000`, /^CPU µs for two reads and two writes, atomic +[1-9]/m],
  [`cluster rows ${warm} --channels 1 --no-peers`, /^messages between nodes +2/m],
  [`apps ${short} --n 1000`, /^CPU µs for two reads and two writes, atomic +[1-9]/m],
  [`cluster rows ${warm} --channels 1 --nodes 0 --long 2000`, /^reads per second +[1-9]/m],
  ["key-size --n 1000", /^4096 B values: [\d.]+ B a key on disk/m],
  [`redis pipelines ${warm}`, /^5 nodes, 4 × SET +[1-9]/m],
  [`scale-out get ${warm} --nodes 3 --age 0`, /^3 nodes( +[\d.,]+){11}$/m],
  ["scale --sizes 0.001 --seconds 2 --rows all", /^rebuild: sampled keys on the new node +500 /m],
  [
    `watch ${warm} --stores everwrite-consistent-clients --viewers 3 --rate full`,
    /^everwrite-consistent-clients, 3( +[\d.,]+){8}$/m,
  ],
] as const)("bench %s prints its table and removes its data", ([line, output]) =>
  expectOutput(line, output),
);

test.runIf(isLongRun)("bench cpu compares two builds", () =>
  expectOutput(`cpu set-64 ${warm}`, /^set-64 +1( +[\d.,]+){10}$/m, "--baseline", root),
);

test.runIf(isLongRun)("bench cluster speed saves the messages of each operation", async () => {
  const json = join(scratch(), "cluster.json");
  const selection = "--stores everwrite --workloads write,read --n 1000 --callers 8";
  await expectOutput(`cluster speed ${warm} ${selection}`, /^write ×8 +[\d.,]+$/m, "--json", json);
  const { rows } = JSON.parse(readFileSync(json, "utf8"));
  const [write, read] = rows.map(({ engines }) => engines[0].rounds[0].costs.messages);
  expect(write).toBeGreaterThan(5.5);
  expect(read).toBeGreaterThan(3.5);
});

test("an interrupted benchmark stops its servers and removes their data", async () => {
  const directory = scratch();
  const args = [benchPath, "cluster", "speed", "--stores", "everwrite", "--dir", directory];
  const child = spawn(process.execPath, args, { stdio: "ignore" });
  const ended = once(child, "close");
  await expect.poll(() => countNodeProcesses(directory)).toBeGreaterThan(0);
  child.kill("SIGINT");
  expect(await ended).toEqual([130, null]);
  await expect.poll(() => countNodeProcesses(directory)).toBe(0);
  expect(readdirSync(directory)).toEqual([]);
});

/** Counts the processes with a `--data` path under `directory`. */
function countNodeProcesses(directory: string): number {
  const commands = readdirSync("/proc").flatMap((name) => {
    try {
      return /^\d+$/.test(name) ? readFileSync(`/proc/${name}/cmdline`, "utf8").split("\0") : [];
    } catch {
      return [];
    }
  });
  const data = commands.filter((_, i) => commands[i - 1] === "--data");
  return data.filter((path) => path.startsWith(directory)).length;
}
