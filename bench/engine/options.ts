/** The arguments of the engine benchmarks, `bench compare` and `bench chart`. */
import {
  parseBenchArguments,
  parseIntegerFlag,
  parseIntegerList,
  UsageError,
} from "../lib/arguments.ts";
import { keysMax } from "../lib/keys.ts";
import { workloads } from "../lib/workloads.ts";
import type { DatasetSize } from "./estimate.ts";
import { microSuiteNames } from "./micro/runner.ts";
import { type EngineScenarioName, engineScenarioNames } from "./scenario-runner.ts";
import { allTargets } from "./targets/all.ts";

export interface BenchOptions {
  readonly command: "all" | "engine" | "micro" | "compare" | "chart" | EngineScenarioName;
  readonly operands: readonly string[];
  readonly sizes: readonly DatasetSize[];
  /** Names of the other engines to compare with Everwrite. */
  readonly peers: readonly string[];
  /** Package directory of another Everwrite build to compare with. */
  readonly baselineDirectory: string | undefined;
  /** Number of times to repeat each measurement. */
  readonly rounds: number;
  readonly selectedWorkloads: readonly string[];
  /** Concurrency levels to measure. */
  readonly callers: readonly number[];
  readonly secondsMax: number;
  readonly directory: string | undefined;
  /** Directory in which to install the other databases' npm packages. */
  readonly peersDirectory: string | undefined;
  /** Path of the JSON result file. */
  readonly json: string | undefined;
  /** Path of the SVG file that `bench chart` writes. */
  readonly out: string | undefined;
}

const peerNames = allTargets.flatMap(({ name, package: packageName }) =>
  packageName ? [name] : [],
);
const workloadNames = workloads.map(({ name }) => name);
const commands = ["all", "engine", "micro", "compare", "chart", ...engineScenarioNames] as const;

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
bench cluster [PART…]        compare replicated stores; add -h for options
bench -e HOST:PORT,…         run YCSB against an existing cluster; add -h for options
bench compare A.json B.json  report significant changes; exit 1 if Everwrite regressed
bench chart FILE.json        draw the first data set as SVG; filter with --workloads

--n 1000000            number of keys; accepts a comma-separated list
--value 100            value size in bytes; accepts a comma-separated list
--peers a,b            engines to compare with: ${peerNames.join(", ")}; or none
--baseline D           also run the Everwrite build in package directory D
--rounds 3             number of rounds; engines are interleaved
--workloads a,b        any of ${workloadNames.slice(0, 6).join(", ")},
                       ${workloadNames.slice(6, 12).join(", ")},
                       ${workloadNames.slice(12, 17).join(", ")},
                       ${workloadNames.slice(17).join(", ")}
--callers 1,128        concurrent operations
--seconds 30           time limit per workload
--dir D                database directory (default: the system's temporary directory)
--peers-dir D          where to install other engines (default: bench/ or the user's cache)
--json FILE            save the results after each stage
--out FILE             chart file (default: docs/chart.svg in a checkout, or everwrite-bench.svg)`;

/** Parses the arguments of the engine benchmarks. Returns undefined for `--help`. */
export function parseBenchOptions(argv: readonly string[]): BenchOptions | undefined {
  const { values, positionals } = parseFlags(argv);
  if (values.help) return undefined;
  const [name = "all", ...operands] = positionals;
  const command = commands.find((candidate) => candidate === name);
  if (command === undefined) {
    throw new UsageError(`unknown benchmark ${name}; choose from ${commands.join(", ")}`);
  }
  checkOperands(command, operands);
  const ns = parseIntegerList("n", values.n, { min: 1000, max: keysMax });
  const valueBytes = parseIntegerList("value", values.value, { min: 1, max: 1 << 20 });
  const peers = values.peers === "none" ? [] : parseNames("peers", values.peers, peerNames);
  return {
    command,
    operands,
    sizes: ns.flatMap((n) => valueBytes.map((bytes) => ({ n, valueBytes: bytes }))),
    peers: values.peers === undefined ? peerNames : peers,
    rounds: parseIntegerFlag("rounds", values.rounds, { min: 1, max: 100 }),
    selectedWorkloads: parseNames("workloads", values.workloads, workloadNames),
    callers: parseIntegerList("callers", values.callers, { min: 1, max: 10_000 }),
    secondsMax: parseIntegerFlag("seconds", values.seconds, { min: 1, max: 86_400 }),
    directory: values.dir,
    peersDirectory: values["peers-dir"],
    baselineDirectory: values.baseline,
    json: values.json,
    out: values.out,
  };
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
    n: { ...text, default: "1000000" },
    value: { ...text, default: "100" },
    rounds: { ...text, default: "3" },
    callers: { ...text, default: "1,128" },
    seconds: { ...text, default: "30" },
    peers: text,
    baseline: text,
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
