/** The arguments of `bench cluster`. */
import {
  parseBenchArguments,
  parseIntegerFlag,
  parseIntegerList,
  UsageError,
} from "../lib/arguments.ts";
import { allStores } from "./stores/all.ts";

/** The benchmark groups that `bench cluster` accepts as arguments. */
export const partNames = ["speed", "paced", "costs", "profile", "faults"] as const;
export type ClusterBenchPart = (typeof partNames)[number];

export interface ClusterBenchOptions {
  readonly parts: readonly ClusterBenchPart[];
  readonly stores: readonly string[];
  /** Number of keys in the data set. */
  readonly n: number;
  readonly valueBytes: number;
  /** Number of times to repeat each measurement. */
  readonly rounds: number;
  /** Concurrency levels to measure. */
  readonly callers: readonly number[];
  readonly seconds: number;
  readonly rate: number;
  /** Number of keys in fault scenarios. */
  readonly records: number;
  /** Name prefixes of the fault scenarios to run. Empty selects all. */
  readonly faults: readonly string[];
  readonly directory: string | undefined;
  /** Directory in which to install the other databases' npm packages. */
  readonly peersDirectory: string | undefined;
  /** Path of the JSON result file. */
  readonly json: string | undefined;
}

const storeNames = allStores.map(({ name }) => stripParentheses(name));
const defaultParts: readonly ClusterBenchPart[] = ["speed", "paced", "costs", "faults"];

export const clusterUsage = `\
bench cluster [PART…]  benchmark local clusters (default: every part except profile)
  speed                write and read throughput of each store, on three nodes (closed loop)
  paced                latency of each store at --rate (open loop)
  costs                CPU time, messages and bytes per operation; version metadata size
  profile              costs, with CPU time broken down by component
  faults               latency under: routing, frozen, killed, joining, exchange (anti-entropy),
                       compaction

--stores a,b           any of ${storeNames.slice(0, 5).join(", ")},
                       ${storeNames.slice(5).join(", ")}
                       (default: all that are installed)
--n 20000              number of keys
--value 100            value size in bytes
--rounds 3             number of rounds; stores are interleaved
--callers 1,64         concurrent requests
--seconds 5            duration of each workload and of each phase of a fault
--rate 1000            requests per second for paced and faults
--records 50000        number of keys for faults
--faults a,b           run only the faults with these name prefixes
--dir D                server data directory (default: the system's temporary directory)
--peers-dir D          where to install the other stores' client libraries
--json FILE            save the results`;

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
  return {
    parts: parts.length === 0 ? defaultParts : parts,
    stores: allStores
      .filter(({ name }) => stores.includes(stripParentheses(name)))
      .map(({ name }) => name),
    n: parseIntegerFlag("n", values.n, { min: 1000, max: 10_000_000 }),
    valueBytes: parseIntegerFlag("value", values.value, { min: 1, max: 1 << 20 }),
    rounds: parseIntegerFlag("rounds", values.rounds, { min: 1, max: 100 }),
    callers: parseIntegerList("callers", values.callers, { min: 1, max: 1000 }),
    seconds: parseIntegerFlag("seconds", values.seconds, { min: 1, max: 3600 }),
    rate: parseIntegerFlag("rate", values.rate, { min: 1, max: 1_000_000 }),
    records: parseIntegerFlag("records", values.records, { min: 1000, max: 10_000_000 }),
    faults: values.faults?.split(",") ?? [],
    directory: values.dir,
    peersDirectory: values["peers-dir"],
    json: values.json,
  };
}

/** Converts a store's display name, such as "(ws)", to its shell-safe name for --stores. */
function stripParentheses(name: string): string {
  return name.replace(/[()]/g, "");
}

function parseFlags(argv: readonly string[]) {
  const text = { type: "string" } as const;
  return parseBenchArguments(argv, {
    help: { type: "boolean", short: "h", default: false },
    n: { ...text, default: "20000" },
    value: { ...text, default: "100" },
    rounds: { ...text, default: "3" },
    callers: { ...text, default: "1,64" },
    seconds: { ...text, default: "5" },
    rate: { ...text, default: "1000" },
    records: { ...text, default: "50000" },
    stores: text,
    faults: text,
    json: text,
    dir: text,
    "peers-dir": text,
  });
}
