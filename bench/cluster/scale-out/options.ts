/** The arguments of `bench scale-out`. */
import { tmpdir } from "node:os";
import {
  parseBenchArguments,
  parseIntegerFlag,
  parseIntegerList,
  UsageError,
} from "../../lib/arguments.ts";
import { type Workload, workloads } from "./workloads.ts";

export interface ScaleOutOptions {
  readonly workloads: readonly Workload[];
  readonly nodeCounts: readonly number[];
  readonly callersPerNode: number;
  readonly hasControl: boolean;
  readonly baseline: string | undefined;
  readonly rounds: number;
  readonly seconds: number;
  readonly warmUpSeconds: number;
  readonly ageSeconds: number;
  readonly directory: string;
}

const names = workloads.map(({ name }) => name);

export const scaleOutUsage = `\
bench scale-out [WORKLOAD…]  capacity by number of nodes (default: ${names.join(", ")})

--nodes 3,6,9          sizes of the clusters, which grow by joins and use durability sync
--callers 170          keys in flight for each node
--control              also run as many nodes as separate clusters of three, which scale perfectly
--baseline D           also measure the build in this package directory, 0.3.0 or later
--rounds 3             number of rounds
--seconds 3            load in a round, in seconds for each node; the clusters take turns
--warm-up 6            load before a workload's first round, in seconds for each node
--age 450              minimum of the first workload's warm-up, in seconds; tombstone GC starts after 120
--dir D                server data directory (default: the system's temporary directory)`;

/** Returns undefined for `--help`. */
export function parseScaleOutOptions(argv: readonly string[]): ScaleOutOptions | undefined {
  const { values, positionals } = parseBenchArguments(argv, {
    nodes: { type: "string", default: "3,6,9" },
    callers: { type: "string", default: "170" },
    control: { type: "boolean", default: false },
    baseline: { type: "string" },
    rounds: { type: "string", default: "3" },
    seconds: { type: "string", default: "3" },
    "warm-up": { type: "string", default: "6" },
    age: { type: "string", default: "450" },
    dir: { type: "string", default: tmpdir() },
    help: { type: "boolean", short: "h" },
  });
  if (values.help) return undefined;
  const unknown = positionals.find((name) => !names.includes(name));
  if (unknown !== undefined)
    throw new UsageError(
      `bench scale-out: unknown workload ${unknown}; choose from ${names.join(", ")}`,
    );
  const nodeCounts = parseIntegerList("nodes", values.nodes, { min: 3, max: 30 });
  if (values.control && nodeCounts.some((count) => count % 3 !== 0))
    throw new UsageError(`--control needs multiples of 3 in --nodes, got ${values.nodes}`);
  return {
    workloads: workloads.filter(
      ({ name }) => positionals.length === 0 || positionals.includes(name),
    ),
    nodeCounts,
    callersPerNode: parseIntegerFlag("callers", values.callers, { min: 1, max: 1000 }),
    hasControl: values.control,
    baseline: values.baseline,
    rounds: parseIntegerFlag("rounds", values.rounds, { min: 1, max: 100 }),
    seconds: parseIntegerFlag("seconds", values.seconds, { min: 1, max: 600 }),
    warmUpSeconds: parseIntegerFlag("warm-up", values["warm-up"], { min: 1, max: 600 }),
    ageSeconds: parseIntegerFlag("age", values.age, { min: 0, max: 3600 }),
    directory: values.dir,
  };
}
