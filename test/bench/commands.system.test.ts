/** Runs the commands of `npm run bench` at a tiny size. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { scratch } from "../cli/run-kvctl.ts";
import { root } from "../support/root.ts";
import { isLongRun } from "../support/test-size.ts";
import { bench, benchPath } from "./run-bench.ts";

const short = "--rounds 1 --seconds 1";
const tiny = "--n 2000 --starts 1 --rounds 1 --seconds 0.01 --warm-up 0.01 --turn 5";
const warm = `${short} --warm-up 1`;

async function expectOutput(line: string, output: RegExp, ...args: string[]): Promise<void> {
  const directory = scratch();
  const { code, stdout, stderr } = await bench(line, ...args, "--dir", directory);
  expect(code, stdout + stderr).toBe(0);
  expect(stdout).toMatch(output);
  expect(readdirSync(directory)).toEqual([]);
}

test("bench calls compares two builds and SQLite, and removes its data", () =>
  expectOutput(`calls get:4 ${tiny}`, /^get ×4( +[\d.,]+){5}$/m, "--baseline", root));

test.runIf(isLongRun).for([
  ["micro engine", /^engine: random get +[1-9].*\nengine: sequential put +[1-9]/m],
  [`large ${short} --shapes 100b --n 1000 --peers none --pause 0`, /^uniform get, \/s +[1-9]/m],
  [`calls ${tiny}`, /^restore +[1-9]/m],
  [`calls atomic-3:8 ${tiny} --stores everwrite-shared`, /^atomic-3 ×8 +[1-9]/m],
  [
    `calls get:4 get-absent getMany keys count-bucket set ${tiny} --stores everwrite-http,everwrite-redis,everwrite-keyv`,
    /^keys( +[\d.,]+){5}$/m,
  ],
  [
    `calls putMany watch redis-pipeline rebuild ${tiny} --nodes 3 --stores everwrite,everwrite-ordinary`,
    /^rebuild( +[\d.,]+){3}$/m,
  ],
  ["key-size --n 1000", /^4096 B values: [\d.]+ B a key on disk/m],
  [`scale-out get ${warm} --nodes 3 --age 0`, /^3 nodes( +[\d.,]+){11}$/m],
  ["scale --sizes 0.001 --seconds 2 --rows all", /^rebuild: sampled keys on the new node +500 /m],
] as const)("bench %s prints its table and removes its data", ([line, output]) =>
  expectOutput(line, output),
);

test.runIf(isLongRun)("bench local prints each ratio beside its goal", async () => {
  const { stdout } = await bench("local --quick --scale 1 --tables second-process");
  expect(stdout).toMatch(/^get ×64( +[\d.,]+){3} +0\.1\b/m);
});

test.runIf(isLongRun)("bench cpu compares two builds", () =>
  expectOutput(`cpu set-64 ${warm}`, /^set-64 +1( +[\d.,]+){10}$/m, "--baseline", root),
);

test("an interrupted benchmark stops its servers and removes their data", async () => {
  const directory = scratch();
  const args = [benchPath, "calls", "--nodes", "3", "--stores", "everwrite", "--dir", directory];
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
