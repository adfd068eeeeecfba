/** The arguments of `bench cluster`. */
import {
  parseBenchArguments,
  parseIntegerFlag,
  parseIntegerList,
  UsageError,
} from "../lib/arguments.ts";
import {
  type OverloadOptions,
  overloadFlags,
  overloadUsage,
  parseOverloadOptions,
} from "./overload-options.ts";
import {
  batchCallers,
  type ClusterWorkload,
  keysPerBatch,
  optionalWorkloads,
  speedWorkloads,
} from "./plan.ts";
import { allStores } from "./stores/all.ts";

/** The benchmark groups that `bench cluster` accepts as arguments. */
export const partNames = [
  "speed",
  "paced",
  "costs",
  "profile",
  "faults",
  "leaders",
  "overload",
] as const;
export type ClusterBenchPart = (typeof partNames)[number];

export interface ClusterBenchOptions {
  readonly parts: readonly ClusterBenchPart[];
  readonly stores: readonly string[];
  readonly workloads: readonly ClusterWorkload[];
  /** Package directory of another Everwrite build to compare with. */
  readonly baselineDirectory: string | undefined;
  /** Number of keys for `speed` and `paced`. */
  readonly n: number;
  /** Number of keys for `costs` and `profile`. */
  readonly costKeys: number;
  readonly valueBytes: number;
  /** Number of times to repeat each measurement. */
  readonly rounds: number;
  /** Concurrency levels to measure. */
  readonly callers: readonly number[];
  readonly seconds: number;
  /** Unmeasured load before each workload, so that the JIT compiler has finished. */
  readonly warmUpSeconds: number;
  readonly rate: number;
  /** Number of keys in fault scenarios. */
  readonly records: number;
  /** Name prefixes of the fault scenarios to run. Empty selects all. */
  readonly faults: readonly string[];
  /** Cluster sizes for lasting faults and `leaders`. */
  readonly nodes: readonly number[];
  readonly lasting: {
    readonly seconds: number;
    /** Calls per second to each cluster. */
    readonly rate: number;
    /** Number of clusters that run at the same time. */
    readonly parallel: number;
  };
  readonly leadersSeconds: number;
  readonly overload: OverloadOptions;
  readonly directory: string | undefined;
  /** Directory in which to install the other databases' npm packages. */
  readonly peersDirectory: string | undefined;
  /** Path of the JSON result file. */
  readonly json: string | undefined;
}

const storeNames = allStores.map(({ name }) => stripParentheses(name));
const defaultParts: readonly ClusterBenchPart[] = ["speed", "paced", "costs", "faults"];

export const clusterUsage = `\
bench cluster [PART…]  benchmark local clusters (default: speed, paced, costs and faults)
  speed                write and read throughput of each store, on three nodes (closed loop)
  paced                latency of each store at --rate (open loop)
  costs                CPU time, messages and bytes per operation; version metadata size
  profile              costs, with CPU time broken down by component
  faults               latency under: routing, frozen, killed, joining, leaving,
                       exchange (anti-entropy), compaction; and failed calls beside etcd under
                       the lasting faults (Linux): slow-disk, stalled-disk, slow-network,
                       slow-process, flapping, cut-link, dropped-connections, narrow-link
  leaders              leader changes in a healthy cluster at full load
  overload             bursts and ten times capacity, beside a light reader; exits 1 on a missed goal

--stores a,b           any of ${storeNames.slice(0, 4).join(", ")},
                       ${storeNames.slice(4).join(", ")}
                       (default: all that are installed)
--baseline D           also run each selected Everwrite store with the build in package
                       directory D, as baseline and baseline-sync
--workloads a,b        for speed: any of ${speedWorkloads.join(", ")}
                       (the default), or ${optionalWorkloads.join(", ")}
--n 300000             number of keys (default for costs and profile: 20000)
--value 100            value size in bytes
--rounds 3             number of rounds; stores are interleaved
--callers 1,64         concurrent requests; putMany and getMany use ${batchCallers} calls of ${keysPerBatch} keys
--seconds 5            duration of each workload and of each phase of a fault
--warm-up S            seconds of load before each workload (default: twice --seconds)
--rate 1000            requests per second for paced and faults (default for lasting faults: 90)
--records 50000        number of keys for faults
--faults a,b           run only the faults with these name prefixes; "lasting" selects all
                       lasting faults, which run once, after a control without a fault
--nodes 3,5            cluster sizes for lasting faults and leaders
--duration S           seconds of each lasting fault (default: 30) and of leaders (default: 300)
--parallel 1           clusters that run lasting faults at the same time
--dir D                server data directory (default: the system's temporary directory)
--peers-dir D          where to install the other stores' client libraries
--json FILE            save the results

${overloadUsage}`;

/** Parses the arguments of `bench cluster`. Returns undefined for `--help`. */
export function parseClusterOptions(argv: readonly string[]): ClusterBenchOptions | undefined {
  const { values, positionals } = parseFlags(argv);
  if (values.help) return undefined;
  const parts = positionals.map((name) => {
    const part = partNames.find((candidate) => candidate === name);
    if (part !== undefined) return part;
    throw new UsageError(
      `bench cluster: unknown part ${name}; choose from ${partNames.join(", ")}`,
    );
  });
  const stores = values.stores?.split(",") ?? storeNames;
  const unknown = stores.find((name) => !storeNames.includes(name));
  if (unknown !== undefined) {
    throw new UsageError(
      `--stores: unknown store ${unknown}; choose from ${storeNames.join(", ")}`,
    );
  }
  const seconds = parseIntegerFlag("seconds", values.seconds, { min: 1, max: 3600 });
  const keyRange = { min: 1000, max: 10_000_000 };
  const rateRange = { min: 1, max: 1_000_000 };
  const isOnlyOverload = parts.length === 1 && parts[0] === "overload";
  // The latency bound applies from 10 s after a fault began.
  const durationRange = { min: isOnlyOverload ? 1 : 11, max: 3600 };
  return {
    parts: parts.length === 0 ? defaultParts : parts,
    stores: allStores
      .filter(({ name }) => stores.includes(stripParentheses(name)))
      .map(({ name }) => name),
    workloads: parseWorkloads(values.workloads),
    baselineDirectory: values.baseline,
    n: parseIntegerFlag("n", values.n ?? "300000", keyRange),
    costKeys: parseIntegerFlag("n", values.n ?? "20000", keyRange),
    valueBytes: parseIntegerFlag("value", values.value, { min: 1, max: 1 << 20 }),
    rounds: parseIntegerFlag("rounds", values.rounds, { min: 1, max: 100 }),
    callers: parseIntegerList("callers", values.callers, { min: 1, max: 1000 }),
    seconds,
    warmUpSeconds: parseIntegerFlag("warm-up", values["warm-up"] ?? `${2 * seconds}`, {
      min: 0,
      max: 7200,
    }),
    rate: parseIntegerFlag("rate", values.rate ?? "1000", rateRange),
    records: parseIntegerFlag("records", values.records, keyRange),
    faults: values.faults?.split(",") ?? [],
    nodes: parseIntegerList("nodes", values.nodes, { min: 3, max: 16 }),
    lasting: {
      seconds: parseIntegerFlag("duration", values.duration ?? "30", durationRange),
      rate: parseIntegerFlag("rate", values.rate ?? "90", rateRange),
      parallel: parseIntegerFlag("parallel", values.parallel, { min: 1, max: 16 }),
    },
    leadersSeconds: parseIntegerFlag("duration", values.duration ?? "300", durationRange),
    overload: parseOverloadOptions(values),
    directory: values.dir,
    peersDirectory: values["peers-dir"],
    json: values.json,
  };
}

function parseWorkloads(list: string | undefined): readonly ClusterWorkload[] {
  if (list === undefined) return speedWorkloads;
  const known = [...speedWorkloads, ...optionalWorkloads];
  return [...new Set(list.split(","))].map((name) => {
    const workload = known.find((candidate) => candidate === name);
    if (workload !== undefined) return workload;
    throw new UsageError(`--workloads: unknown workload ${name}; choose from ${known.join(", ")}`);
  });
}

/** Converts a store's display name, such as "(ws)", to its shell-safe name for --stores. */
function stripParentheses(name: string): string {
  return name.replace(/[()]/g, "");
}

function parseFlags(argv: readonly string[]) {
  const text = { type: "string" } as const;
  return parseBenchArguments(argv, {
    help: { type: "boolean", short: "h", default: false },
    ...overloadFlags,
    n: text,
    baseline: text,
    workloads: text,
    "warm-up": text,
    value: { ...text, default: "100" },
    rounds: { ...text, default: "3" },
    callers: { ...text, default: "1,64" },
    seconds: { ...text, default: "5" },
    rate: text,
    nodes: { ...text, default: "3,5" },
    duration: text,
    parallel: { ...text, default: "1" },
    records: { ...text, default: "50000" },
    stores: text,
    faults: text,
    json: text,
    dir: text,
    "peers-dir": text,
  });
}
