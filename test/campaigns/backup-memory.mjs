/**
 * `npm run campaign -- backup-memory [--consistent] [KEYS...]` measures kvctl's peak RSS in backup create, verify
 * and restore, by default for 100,000 and 1,000,000 keys with 100-byte values. The source and the
 * target are single nodes. Exits 1 if a command needs over 1.25 times its memory at the first key
 * count.
 */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs, promisify } from "node:util";
import { connect, startNode } from "../../dist/src/index.js";

const growthMax = 1.25;
const kvctl = join(import.meta.dirname, "../../dist/bin/kvctl.js");
/** Prints the peak RSS in KiB. On Linux, getrusage() would include the parent's RSS before exec. */
const rssReporter = `data:text/javascript,${encodeURIComponent(String.raw`
  import { readFileSync, writeSync } from "node:fs";
  process.on("exit", () => writeSync(2, process.platform === "linux"
    ? /VmHWM:\s*(\d+)/.exec(readFileSync("/proc/self/status", "utf8"))[1]
    : String(process.resourceUsage().maxRSS)));
`)}`;

const options = { consistent: { type: "boolean", default: false } };
const { values, positionals } = parseArgs({ options, allowPositionals: true });
const keyCounts = positionals.length > 0 ? positionals.map(Number) : [1e5, 1e6];
assert(
  keyCounts.every((keys) => Number.isInteger(keys) && keys > 0),
  "KEYS must be positive integers",
);
const root = mkdtempSync(join(tmpdir(), "everwrite-backup-"));
process.on("exit", () => rmSync(root, { recursive: true, force: true }));
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(130));

const baselineMiB = {};
for (const keys of keyCounts) {
  const directory = mkdtempSync(join(root, "run-"));
  const start = (name) =>
    startNode({
      data: join(directory, name),
      listen: "127.0.0.1:0",
      n: 1,
      durability: "os",
      logLevel: "error",
    });
  const [source, target] = [await start("source"), await start("target")];
  await load(source, keys);
  const file = join(directory, "backup");
  await measure("create", file, source, keys);
  await measure("verify", file, source, keys);
  await measure("restore", file, target, keys);
  await Promise.all([source.close(), target.close()]);
}

async function load({ address }, keys) {
  const client = await connect(address, { timeoutMs: 30_000 });
  if (values.consistent) await client.createBucket("data", { consistent: true });
  const bucket = values.consistent ? client.bucket("data") : client;
  let next = 0;
  const write = async () => {
    while (next < keys) await bucket.put(`key:${next++}`, randomBytes(50).toString("hex"));
  };
  await Promise.all(Array.from({ length: 256 }, write));
  await client.close();
}

async function measure(verb, file, { address }, keys) {
  const args = ["--import", rssReporter, kvctl, "-e", address, "backup", verb, file, "--json"];
  const { stdout, stderr } = await promisify(execFile)(process.execPath, args);
  const result = JSON.parse(stdout);
  assert.equal(result.restored ?? result.keys, keys);
  const peakMiB = Number(stderr) / 1024;
  assert(peakMiB > 0, `unexpected output: ${stderr}`);
  baselineMiB[verb] ??= peakMiB;
  const growth = peakMiB / baselineMiB[verb];
  console.log(
    `${verb} ${keys} keys: peak RSS ${peakMiB.toFixed(0)} MiB (${growth.toFixed(2)}x), ${result.ms} ms`,
  );
  if (growth > growthMax) process.exitCode = 1;
}
