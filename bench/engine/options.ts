/** The arguments of the engine benchmarks, `bench compare` and `bench chart`. */
import {
  parseBenchArguments,
  parseIntegerFlag,
  parseIntegerList,
  UsageError,
} from "../lib/arguments.ts";
import { keysMax } from "../lib/keys.ts";
import { shapeNames, shapes } from "../lib/shapes.ts";
import { workloads } from "../lib/workloads.ts";
import type { DatasetSize } from "./estimate.ts";
import { microSuiteNames } from "./micro/runner.ts";
import {
  type EngineScenarioName,
  engineScenarioNames,
  shapeScenarioNames,
} from "./scenario-runner.ts";
import { peerTargets } from "./targets/all.ts";

export interface BenchOptions {
  readonly command: "all" | "engine" | "micro" | "compare" | "chart" | EngineScenarioName;
  readonly operands: readonly string[];
  readonly sizes: readonly DatasetSize[];
  /** Names of the other engines to compare with Everwrite. */
  readonly peers: readonly string[];
  /** Package directories of other Everwrite builds to compare with. */
  readonly baselineDirectories: readonly string[];
  /** The block cache of a second Everwrite, if one is compared. */
  readonly cacheMib: number | undefined;
  /** Number of times to repeat each measurement. */
  readonly rounds: number;
  readonly selectedWorkloads: readonly string[];
  /** Concurrency levels to measure. */
  readonly callers: readonly number[];
  readonly secondsMax: number;
  /** Time between a load and the first read. Compactions may still be running. */
  readonly pauseSeconds: number | undefined;
  readonly directory: string | undefined;
  /** Directory in which to install the other databases' npm packages. */
  readonly peersDirectory: string | undefined;
  /** Path of the JSON result file. */
  readonly json: string | undefined;
  /** Path of the SVG file that `bench chart` writes. */
  readonly out: string | undefined;
}

const peerNames = peerTargets.map(({ name }) => name);
const workloadNames = workloads.map(({ name }) => name);
const commands = ["all", "engine", "micro", "compare", "chart", ...engineScenarioNames] as const;

/** Default flag values. Without `n`, each shape has its own number of keys. */
const flagDefaults = { rounds: "3", seconds: "30", peers: peerNames.join(",") };
const shapeFlagDefaults = {
  large: { rounds: "1", seconds: "2", peers: "classic-level,lmdb,rocksdb", shapes: "" },
  mixed: { rounds: "1", seconds: "600", peers: "none", shapes: "100b" },
  capacity: { rounds: "1", seconds: "10", peers: "none", shapes: "100b", n: "50000000" },
};
const keysMin = 1000;

export const benchUsage = `\
bench [all]                  micro; engine with values of 100, 1024 and 4096 bytes; then engine and
                             growth to cold with ten times the keys (takes hours)
bench engine                 compare storage engines on db_bench and YCSB workloads
bench micro [SUITE…]         suites: ${microSuiteNames.join(", ")}
bench growth                 load rate, and read rates with 10 % and 100 % of the keys
bench loop                   event-loop delay while loading a database
bench paced                  latency at 50,000 puts per second
bench memory                 resident memory while loading and reading
bench recovery               time to replay a 64 MiB WAL and to open a large database
bench cold                   128 readers on a simulated disk with 5 ms read latency
bench large                  load, read and overwrite data sets that are larger than the cache
bench mixed                  gets, scans and overwrites for --seconds 600, reported over time
bench capacity               load 50 million keys, then open and read them in a new process
bench cluster [PART…]        compare replicated stores; add -h for options
bench cpu                    server CPU time against another build; add -h for options
bench scale                  costs of a cluster with 0.5 and 5 GB a node; add -h for options
bench scale-out              capacity of 3, 6 and 9 nodes; add -h for options
bench sizing NAME            the measurements behind defaults and sizes; add -h for the names
bench redis                  the Redis port beside the Node client and Redis; add -h for options
bench open                   open() on a directory, beside SQLite, LMDB and Deno KV; add -h for options
bench watch                  watches and pub/sub beside etcd and Redis; add -h for options
bench -e HOST:PORT,…         run YCSB against an existing cluster; add -h for options
bench publish                write the manual's headline tables and charts; add -h for options
bench compare A.json B.json  report significant changes; exit 1 if Everwrite regressed
bench chart FILE.json        draw the first data set as SVG; filter with --workloads

--n 1000000            number of keys; accepts a comma-separated list
--value 100            value size in bytes; accepts a comma-separated list
--shapes a,b           data sets of large, mixed and capacity: ${shapeNames.join(", ")}
--scale 100            percentage of each shape's keys to use
--peers a,b            engines to compare with: ${peerNames.join(", ")}; or none
--baseline D           also run the Everwrite build in package directory D; repeatable
--cache MIB            also run Everwrite with a block cache of this size
--rounds 3             number of rounds (large, mixed, capacity: 1); engines are interleaved
--workloads a,b        any of ${workloadNames.slice(0, 6).join(", ")},
                       ${workloadNames.slice(6, 12).join(", ")},
                       ${workloadNames.slice(12, 17).join(", ")},
                       ${workloadNames.slice(17).join(", ")}
--callers 1,128        concurrent operations
--seconds 30           time limit per workload (large: 2, capacity: 10)
--pause S              engine, large: read S seconds after the load, even if compactions are running
                       (default: engine waits for them; large: 10)
--dir D                database directory (default: the system's temporary directory)
--peers-dir D          where to install other engines (default: bench/ or the user's cache)
--json FILE            save the results after each stage
--out FILE             chart file (default: docs/chart.svg in a checkout, or everwrite-bench.svg)`;

/** Parses the arguments of the engine benchmarks. Returns undefined for `--help`. */
export function parseBenchOptions(argv: readonly string[]): BenchOptions | undefined {
  const { values: given, positionals } = parseFlags(argv);
  if (given.help) return undefined;
  const [name = "all", ...operands] = positionals;
  const command = commands.find((candidate) => candidate === name);
  if (command === undefined) {
    throw new UsageError(`unknown benchmark ${name}; choose from ${commands.join(", ")}`);
  }
  checkOperands(command, operands);
  const scenario = shapeScenarioNames.find((candidate) => candidate === command);
  const values = { ...flagDefaults, ...(scenario && shapeFlagDefaults[scenario]), ...given };
  return {
    command,
    operands,
    sizes: scenario === undefined ? parseSizes(values) : parseShapes(values),
    peers: values.peers === "none" ? [] : parseNames("peers", values.peers, peerNames),
    rounds: parseIntegerFlag("rounds", values.rounds, { min: 1, max: 100 }),
    selectedWorkloads: parseNames("workloads", values.workloads, workloadNames),
    callers: parseIntegerList("callers", values.callers, { min: 1, max: 10_000 }),
    secondsMax: parseIntegerFlag("seconds", values.seconds, { min: 1, max: 86_400 }),
    pauseSeconds:
      values.pause === undefined
        ? undefined
        : parseIntegerFlag("pause", values.pause, { min: 0, max: 600 }),
    directory: values.dir,
    peersDirectory: values["peers-dir"],
    baselineDirectories: values.baseline ?? [],
    cacheMib:
      values.cache === undefined
        ? undefined
        : parseIntegerFlag("cache", values.cache, { min: 1, max: 65_536 }),
    json: values.json,
    out: values.out,
  };
}

type SizeFlags = Partial<Record<"n" | "value" | "shapes" | "scale", string>>;

function parseSizes({ n = "1000000", value = "100", shapes, scale }: SizeFlags): DatasetSize[] {
  if (shapes !== undefined || scale !== undefined) {
    throw new UsageError(
      `--shapes and --scale apply only to ${shapeScenarioNames.join(", ")}; use --n and --value`,
    );
  }
  const valueSizes = parseIntegerList("value", value, { min: 1, max: 1 << 20 });
  return parseKeyCounts(n).flatMap((n) => valueSizes.map((valueBytes) => ({ n, valueBytes })));
}

function parseShapes({ n, value, shapes: names, scale = "100" }: SizeFlags): DatasetSize[] {
  if (value !== undefined) {
    throw new UsageError(
      `--value does not apply to ${shapeScenarioNames.join(", ")}; use --shapes`,
    );
  }
  const percent = parseIntegerFlag("scale", scale, { min: 1, max: 100 });
  const selected = parseNames("shapes", names, shapeNames);
  return shapeNames
    .filter((shape) => selected.length === 0 || selected.includes(shape))
    .flatMap((shape) =>
      (n === undefined ? [shapes[shape].n] : parseKeyCounts(n)).map((count) => ({
        shape,
        n: Math.max(keysMin, Math.round((count * percent) / 100)),
        valueBytes: shapes[shape].valueBytes,
      })),
    );
}

function parseKeyCounts(text: string): number[] {
  return parseIntegerList("n", text, { min: keysMin, max: keysMax });
}

const operandsMax: Readonly<Record<string, number>> = {
  compare: 2,
  chart: 1,
  micro: microSuiteNames.length,
};

function checkOperands(command: string, operands: readonly string[]): void {
  const extra = operands[operandsMax[command] ?? 0];
  if (extra !== undefined) throw new UsageError(`bench ${command}: unexpected argument ${extra}`);
  if (command === "micro") parseNames("micro", operands.join(","), microSuiteNames);
  const needed = command === "compare" ? 2 : command === "chart" ? 1 : 0;
  if (operands.length >= needed) return;
  throw new UsageError(
    `bench ${command} needs ${needed === 2 ? "two result files" : "a result file"}`,
  );
}

function parseFlags(argv: readonly string[]) {
  const text = { type: "string" } as const;
  return parseBenchArguments(argv, {
    help: { type: "boolean", short: "h", default: false },
    n: text,
    value: text,
    shapes: text,
    scale: text,
    rounds: text,
    callers: { ...text, default: "1,128" },
    seconds: text,
    pause: text,
    cache: text,
    peers: text,
    baseline: { ...text, multiple: true },
    workloads: text,
    json: text,
    out: text,
    dir: text,
    "peers-dir": text,
  });
}

function parseNames(name: string, given: string | undefined, known: readonly string[]): string[] {
  if (given === undefined || given === "") return [];
  const parts = given.split(",");
  const unknown = parts.find((part) => !known.includes(part));
  if (unknown === undefined) return parts;
  throw new UsageError(`${name}: unknown name ${unknown}; choose from ${known.join(", ")}`);
}
