/**
 * Tests `kvctl bench` against an existing cluster and against temporary clusters that the command
 * starts itself.
 */
import { spawn } from "node:child_process";
import { mkdirSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { closedAddress } from "../support/closed-address.ts";
import { isLongRun } from "../support/test-size.ts";
import { kvctl, kvctlPath, scratch } from "./run-kvctl.ts";
import { startCluster, type TestCluster } from "./serve-process.ts";

const unreachable = await closedAddress();

describe("kvctl -e … bench", () => {
  let cluster: TestCluster;

  beforeAll(async () => {
    cluster = await startCluster(3);
  });

  afterAll(() => cluster.close());

  const run = (...args: string[]) => kvctl(["-e", cluster.nodes[0]?.address ?? "", ...args]);
  const small = ["--n", "200", "--callers", "8", "--seconds", "1"];

  test("loads records, runs the workloads, reports costs and deletes the records", async () => {
    const json = join(scratch(), "ycsb.json");
    const ran = await run("bench", "a", "d", "f", ...small, "--json", json);
    expect(ran).toMatchObject({ code: 0, stderr: expect.stringContaining("loaded 200 records") });
    expect(ran.stdout).toMatch(/^A +[\d,]+ .* 0$/m);
    expect(ran.stdout).toMatch(/^ {2}read +[\d,]+ .*\n {2}update +[\d,]+ /m);
    expect(ran.stdout).toMatch(/^F .* 0\n {2}read .*\n {2}read-modify-write +[\d,]+ /m);
    expect(ran.stdout).toMatch(/server cost per operation: A: [\d.,]+ µs, \d\.\d\d messages/);
    const { rows } = JSON.parse(readFileSync(json, "utf8")) as { rows: { workload: string }[] };
    expect(rows.map(({ workload }) => workload)).toEqual(["ycsb-a", "ycsb-d", "ycsb-f"]);
    expect((await kvctl(["bench", "compare", json, json])).code).toBe(0);
    expect((await cluster.run("scan", "--limit", "5")).stdout).toBe("");
  });

  test("reuses kept records in a bucket with --no-load and --rate", async () => {
    const place = ["--bucket", "load", "--prefix", "y/", "--keep"];
    expect((await run("bench", "c", ...small, ...place)).code).toBe(0);
    const again = await run("bench", "b", ...small, ...place, "--no-load", "--rate", "50");
    expect(again).toMatchObject({ code: 0, stderr: expect.not.stringContaining("loaded") });
    expect(again.stdout).toMatch(/^B +(4\d|5\d) .* 0$/m);
    const kept = await cluster.run("scan", "--bucket", "load", "--prefix", "y/");
    expect(kept.stdout.trim().split("\n").length).toBe(200);
  });

  test("exits 2 for an unknown workload and 5 for an unreachable cluster", async () => {
    expect((await run("bench", "z")).code).toBe(2);
    const result = await kvctl(["bench", "-e", unreachable, "a"]);
    expect(result).toMatchObject({ code: 5, stdout: "" });
  });
});

describe("kvctl bench cluster", () => {
  test("stops its servers and removes their data when interrupted", async () => {
    const directory = join(scratch(), "data");
    mkdirSync(directory);
    const args = ["cluster", "faults", "--faults", "killed", "--dir", directory];
    const child = spawn(process.execPath, [kvctlPath, "bench", ...args], { stdio: "ignore" });
    const ended = new Promise((resolve) => child.on("close", resolve));
    await expect.poll(() => countNodeProcesses(directory)).toBeGreaterThan(0);
    child.kill("SIGINT");
    expect(await ended).toBe(130);
    await expect.poll(() => countNodeProcesses(directory)).toBe(0);
    expect(readdirSync(directory)).toEqual([]);
  });

  test.runIf(isLongRun)("starts a cluster, measures it and removes its data", async () => {
    const directory = join(scratch(), "data");
    mkdirSync(directory);
    const json = join(scratch(), "cluster.json");
    const size = ["--n", "1000", "--seconds", "1", "--rounds", "1", "--callers", "8"];
    const where = ["--dir", directory, "--json", json, "--stores", "everwrite"];
    const ran = await kvctl(["bench", "cluster", "speed", ...size, ...where]);
    expect(ran).toMatchObject({ code: 0 });
    expect(ran.stdout).toMatch(/^write ×8 +[\d.,]+$/m);
    expect(readdirSync(directory)).toEqual([]);
    const { rows } = JSON.parse(readFileSync(json, "utf8")) as {
      rows: { workload: string; engines: { rounds: { details: Record<string, number> }[] }[] }[];
    };
    expect(rows.map(({ workload }) => workload)).toEqual(["write", "read", "read-one"]);
    const messages = rows.map(({ engines }) => engines[0]?.rounds[0]?.details["messages"]);
    expect(messages[0]).toBeGreaterThan(5.5);
    expect(messages[1]).toBeGreaterThan(3.5);
    expect(messages[2]).toBeGreaterThan(1.9);
    expect(messages[2]).toBeLessThan(2.5);
  });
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

test.runIf(isLongRun)("bench micro reports engine throughput and removes its files", async () => {
  const directory = scratch();
  const ran = await kvctl(["bench", "micro", "engine", "--dir", directory]);
  expect(ran.code).toBe(0);
  expect(ran.stdout.match(/^engine: \w+ (get|put) +[1-9]/gm)).toHaveLength(2);
  expect(readdirSync(directory)).toEqual([]);
});

test.runIf(isLongRun)("bench scale measures every row and removes its data", async () => {
  const directory = scratch();
  const small = ["--sizes", "0.001", "--seconds", "2", "--rows", "all"];
  const ran = await kvctl(["bench", "scale", ...small, "--dir", directory]);
  expect(ran.code).toBe(0);
  expect(ran.stdout).toMatch(/^list a prefix of 10 keys: server CPU in gets +[\d.,]+ gets/m);
  expect(ran.stdout).toMatch(/^rebuild: sampled keys on the new node +500 /m);
  expect(ran.stdout).toMatch(/^backup restore: rate +[\d.]+ MB\/s/m);
  expect(readdirSync(directory)).toEqual([]);
});

describe("kvctl bench watch", () => {
  const small = ["--seconds", "1", "--rounds", "1", "--rate", "100", "--idle-seconds", "1"];

  test.each([[["forever"]], [["idle", "--stores", "etcd"]], [["--watches", "0"]]])(
    "exits 2 for %j",
    async (args) => {
      expect(await kvctl(["bench", "watch", ...args])).toMatchObject({ code: 2, stdout: "" });
    },
  );

  test.for([
    ["latency", "everwrite", /^everwrite( +[\d.]+){4}$/m],
    ["latency", "everwrite-redis", /^everwrite-redis( +[\d.]+){4}$/m],
    ["rate", "everwrite-consistent", /^everwrite-consistent, one watcher( +[\d.,]+){4} +0$/m],
    ["idle", "everwrite-http", /^everwrite-http( +[\d.,-]+){6}$/m],
    ["stalled", "everwrite", /^everwrite, consumer never reads( +[\d.,-]+){4}$/m],
  ] as const)("measures %s of %s and removes its data", async ([part, store, row], { skip }) => {
    skip(!isLongRun && part !== "latency");
    const directory = scratch();
    const flags = [...small, "--watches", "100", "--stores", store, "--dir", directory];
    const ran = await kvctl(["bench", "watch", part, ...flags]);
    expect(ran.code, ran.stderr).toBe(0);
    expect(ran.stdout).toMatch(row);
    expect(readdirSync(directory)).toEqual([]);
  });
});
