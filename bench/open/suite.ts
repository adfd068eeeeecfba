/** `bench open`: measures `open` on a directory beside Deno KV. The stores take turns in one process. */
import { execFile } from "node:child_process";
import { mkdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { open } from "../../src/index.ts";
import { loop, median } from "../cluster/redis/throughput.ts";
import { turnsOf } from "../cluster/watch/load.ts";
import { parseBenchArguments, parseIntegerFlag, UsageError } from "../lib/arguments.ts";
import { withTempDirectory } from "../lib/cleanup.ts";
import type { BenchOutput } from "../lib/output.ts";
import { installPeers, usePeersDirectory } from "../lib/peers.ts";
import { captureEnvironment, describeEnvironment } from "../report/environment.ts";
import { alignColumns, formatFigure } from "../report/table.ts";
import { denoKv, denoPackage, everwrite, type LocalStore, type StoreKind } from "./stores.ts";

const openUsage = `\
bench open             measure open() on a directory, beside Deno KV

--rounds 3             number of rounds after a warm-up; the table has their medians
--seconds 2            duration of each measurement
--no-peers             measure only Everwrite
--peers-dir D          where to install Deno KV
--dir D                data directory (default: the system's temporary directory)`;

const keyCount = 5_000;
const scanLength = 20;
const memoryOpenCount = 50;
const anyKey = (): number => Math.floor(Math.random() * (keyCount - scanLength));

const calls: readonly (readonly [string, number[], (store: LocalStore) => Promise<unknown>])[] = [
  ["get", [1, 64], (store) => store.get(anyKey())],
  ["set", [1, 64], (store) => store.set(anyKey())],
  [
    "atomic write of 3 keys",
    [1, 64],
    (store) => store.setAtomically([anyKey(), anyKey(), anyKey()]),
  ],
  [`scan of ${scanLength}`, [1], scanPage],
];

export async function runOpenSuite(argv: readonly string[], output: BenchOutput): Promise<number> {
  const { values, positionals } = parseBenchArguments(argv, {
    rounds: { type: "string", default: "3" },
    seconds: { type: "string", default: "2" },
    "no-peers": { type: "boolean" },
    "peers-dir": { type: "string" },
    dir: { type: "string", default: tmpdir() },
    help: { type: "boolean", short: "h" },
  });
  if (values.help) {
    output.print(openUsage);
    return 0;
  }
  if (positionals.length > 0) throw new UsageError(`bench open has no part ${positionals[0]}`);
  const rounds = parseIntegerFlag("rounds", values.rounds, { min: 1, max: 100 });
  const seconds = parseIntegerFlag("seconds", values.seconds, { min: 1, max: 3600 });
  if (values["peers-dir"] !== undefined) usePeersDirectory(values["peers-dir"]);
  const failures = installPeers(values["no-peers"] ? [] : [denoPackage], output.note);
  for (const [name, reason] of failures) output.note(`skipped ${name}, which ${reason}`);
  const kinds = values["no-peers"] || failures.size > 0 ? [everwrite] : [everwrite, denoKv];
  output.print(describeEnvironment(captureEnvironment()));
  mkdirSync(values.dir, { recursive: true });
  const rows = await withTempDirectory(values.dir, async (directory) => [
    ...(await measureCalls(kinds, directory, rounds, seconds)),
    await measureFirstWrite(kinds, directory, rounds),
  ]);
  const header = ["", ...kinds.map(({ name }) => name), ...(kinds.length > 1 ? ["ratio"] : [])];
  output.print(alignColumns([header, ...rows]));
  output.print(`a further ":memory:" database, with one write: ${await measureMemoryOpen()} ms`);
  for (const { name, durability } of kinds) output.print(`${name}: ${durability}`);
  return 0;
}

async function measureCalls(
  kinds: readonly StoreKind[],
  directory: string,
  rounds: number,
  seconds: number,
): Promise<string[][]> {
  const stores: LocalStore[] = [];
  try {
    for (const kind of kinds) stores.push(await kind.open(join(directory, kind.name)));
    for (const store of stores) for (let i = 0; i < keyCount; i++) await store.set(i);
    const rows: string[][] = [];
    for (const [name, callerCounts, call] of calls)
      for (const callers of callerCounts) {
        const rateOf = async (store: LocalStore): Promise<number> => {
          const result = await loop(callers, seconds, () => call(store));
          return result.operations / result.seconds;
        };
        const label = `${name}, ${callers} at once (calls/s)`;
        rows.push(await compare(label, stores, rounds, rateOf));
      }
    return rows;
  } finally {
    for (const store of stores) await store.close();
  }
}

async function scanPage(store: LocalStore): Promise<void> {
  const count = await store.scan(anyKey(), scanLength);
  if (count !== scanLength) throw new Error(`a scan returned ${count} of ${scanLength} entries`);
}

function measureFirstWrite(kinds: readonly StoreKind[], directory: string, rounds: number) {
  let count = 0;
  return compare("import, open and first write (ms)", kinds, rounds, async (kind) => {
    const source = `const startedAt = performance.now(); ${kind.firstWriteSource()}
      console.log(String(performance.now() - startedAt)); process.exit();`;
    const args = ["--input-type=module", "-e", source, join(directory, `first-${++count}`)];
    return Number((await promisify(execFile)(process.execPath, args)).stdout);
  });
}

async function measureMemoryOpen(): Promise<string> {
  const times: number[] = [];
  while (times.length < memoryOpenCount) {
    const startedAt = performance.now();
    const db = await open(":memory:");
    await db.set("key", 1).finally(db.close);
    times.push(performance.now() - startedAt);
  }
  return median(times).toFixed(1);
}

/** Returns a row with each side's median after a warm-up, and the ratio of the first two. */
async function compare<Side>(
  label: string,
  sides: readonly Side[],
  rounds: number,
  measure: (side: Side) => Promise<number>,
): Promise<string[]> {
  const results = new Map(sides.map((side) => [side, [] as number[]]));
  for (const side of turnsOf(sides, rounds + 1)) results.get(side)!.push(await measure(side));
  const medians = [...results.values()].map((figures) => median(figures.slice(1)));
  const ratio = medians.length > 1 ? [(medians[0]! / medians[1]!).toFixed(2)] : [];
  return [label, ...medians.map(formatFigure), ...ratio];
}
