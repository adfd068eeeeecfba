/**
 * `bench sizing backup-memory [KEYS]` prints kvctl's peak RSS in backup create, verify and restore,
 * for a tenth of the keys and for all of them. The values have 100 bytes, and the source and the
 * target are single nodes. Fails if a command needs over 25 % more memory for all keys.
 */

import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { promisify } from "node:util";
import { connect, startNode } from "../../src/index.ts";
import { currentBuild } from "../cluster/stores/everwrite-build.ts";
import { type Measurement, toMiB } from "./measurement.ts";

const growthMax = 1.25;
const writerCount = 256;
const verbs = ["create", "verify", "restore"] as const;
type Verb = (typeof verbs)[number];

/** Prints the peak RSS in KiB. On Linux, getrusage() would include the parent's RSS before exec. */
const rssReporter = String.raw`
  import { readFileSync, writeSync } from "node:fs";
  process.on("exit", () => writeSync(2, process.platform === "linux"
    ? /VmHWM:\s*(\d+)/.exec(readFileSync("/proc/self/status", "utf8"))[1]
    : String(process.resourceUsage().maxRSS)));`;

export async function measureBackupMemory({
  directory,
  print,
  size: keyCount = 1_000_000,
}: Measurement): Promise<void> {
  const fewerKeys = Math.ceil(keyCount / 10);
  const overLimit: string[] = [];
  for (const kind of ["ordinary", "consistent"]) {
    const isConsistent = kind === "consistent";
    const small = await measurePeaks(join(directory, `${kind}-small`), fewerKeys, isConsistent);
    const large = await measurePeaks(join(directory, `${kind}-large`), keyCount, isConsistent);
    for (const verb of verbs) {
      const name = `${verb}, ${kind} bucket`;
      print(
        `${name}: peak RSS ${toMiB(small[verb])} MiB with ${fewerKeys} keys, ` +
          `${toMiB(large[verb])} MiB with ${keyCount}`,
      );
      if (large[verb] > growthMax * small[verb]) overLimit.push(name);
    }
  }
  if (overLimit.length > 0)
    throw new Error(`peak RSS grew by a factor over ${growthMax}: ${overLimit.join("; ")}`);
}

async function measurePeaks(
  directory: string,
  keyCount: number,
  isConsistent: boolean,
): Promise<Record<Verb, number>> {
  const start = (name: string) =>
    startNode({ data: join(directory, name), listen: "127.0.0.1:0", n: 1, durability: "os" });
  await using source = await start("source");
  await using target = await start("target");
  await load(source.address, keyCount, isConsistent);
  const file = join(directory, "backup");
  return {
    create: await peakBytesOf("create", file, source.address, keyCount),
    verify: await peakBytesOf("verify", file, source.address, keyCount),
    restore: await peakBytesOf("restore", file, target.address, keyCount),
  };
}

async function load(address: string, keyCount: number, isConsistent: boolean): Promise<void> {
  await using client = await connect(address, { timeoutMs: 30_000 });
  await client.createBucket("data", { consistent: isConsistent });
  const bucket = client.bucket("data");
  let next = 0;
  const write = async (): Promise<void> => {
    while (next < keyCount) await bucket.put(`key:${next++}`, randomBytes(50).toString("hex"));
  };
  await Promise.all(Array.from({ length: writerCount }, write));
}

async function peakBytesOf(
  verb: Verb,
  file: string,
  address: string,
  keyCount: number,
): Promise<number> {
  const { stdout, stderr } = await promisify(execFile)(process.execPath, [
    `--import=data:text/javascript,${encodeURIComponent(rssReporter)}`,
    ...[currentBuild.kvctlPath(), "-e", address, "backup", verb, file, "--json"],
  ]);
  const { keys, restored = keys } = JSON.parse(stdout);
  if (restored !== keyCount) throw new Error(`backup ${verb} has ${restored} of ${keyCount} keys`);
  if (!(Number(stderr) > 0)) throw new Error(`backup ${verb} printed: ${stderr}`);
  return Number(stderr) * 1024;
}
