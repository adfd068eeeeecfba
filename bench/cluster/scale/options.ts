/** The arguments of `bench scale`. */
import { parseBenchArguments, parseIntegerFlag, UsageError } from "../../lib/arguments.ts";

/** The row groups of the table, in the order in which they are measured after the load. */
export const rowNames = ["load", "idle", "memory", "list", "restart", "rebuild", "backup"] as const;
export type ScaleRow = (typeof rowNames)[number];

export interface ScaleOptions {
  /** Number of keys of each data size, in ascending order. Every node holds every key. */
  readonly keyCounts: readonly number[];
  readonly valueBytes: number;
  readonly rows: readonly ScaleRow[];
  /** Length of the idle window. The other windows are fractions of it. */
  readonly seconds: number;
  /** Foreground requests per second during the rebuild. */
  readonly rate: number;
  /** Package directory of another Everwrite build to compare with. */
  readonly baselineDirectory: string | undefined;
  readonly directory: string | undefined;
  /** Path of the JSON result file. */
  readonly json: string | undefined;
}

const defaultRows = rowNames.filter((name) => name !== "backup");
const keysMin = 100;
const keysMax = 200_000_000;

export const scaleUsage = `\
bench scale            measure how the costs of a three-node cluster depend on its data size

--sizes 0.5,5          GB of values on each node; the disk needs about five times the largest
--rows a,b             any of ${rowNames.join(", ")}, or all
                       (default: all except backup, which runs at the smallest size only)
--value 1000           value size in bytes
--seconds 60           length of the idle window; the other windows shrink with it
--rate 200             foreground requests per second during the rebuild
--baseline D           also measure the build in package directory D (0.2.0 or later)
--dir D                server data directory (default: the system's temporary directory)
--json FILE            save the results`;

/** Parses the arguments of `bench scale`. Returns undefined for `--help`. */
export function parseScaleOptions(argv: readonly string[]): ScaleOptions | undefined {
  const { values, positionals } = parseBenchArguments(argv, {
    sizes: { type: "string", default: "0.5,5" },
    rows: { type: "string" },
    value: { type: "string", default: "1000" },
    seconds: { type: "string", default: "60" },
    rate: { type: "string", default: "200" },
    baseline: { type: "string" },
    dir: { type: "string" },
    json: { type: "string" },
    help: { type: "boolean", short: "h" },
  });
  if (values.help) return undefined;
  if (positionals.length > 0) {
    throw new UsageError(
      `bench scale: unexpected argument ${positionals[0]}; use --rows or --sizes`,
    );
  }
  const valueBytes = parseIntegerFlag("value", values.value, { min: 1, max: 64 << 10 });
  const keyCounts = values.sizes.split(",").map((size) => parseKeyCount(size, valueBytes));
  return {
    keyCounts: [...new Set(keyCounts)].sort((a, b) => a - b),
    valueBytes,
    rows: parseRows(values.rows),
    seconds: parseIntegerFlag("seconds", values.seconds, { min: 1, max: 3600 }),
    rate: parseIntegerFlag("rate", values.rate, { min: 1, max: 100_000 }),
    baselineDirectory: values.baseline,
    directory: values.dir,
    json: values.json,
  };
}

function parseKeyCount(gigabytes: string, valueBytes: number): number {
  const count = Math.round((Number(gigabytes) * 1e9) / valueBytes);
  if (count >= keysMin && count <= keysMax) return count;
  const [min, max] = [keysMin, keysMax].map((keys) => (keys * valueBytes) / 1e9);
  throw new UsageError(`--sizes takes numbers of GB from ${min} to ${max}, got ${gigabytes}`);
}

function parseRows(list: string | undefined): readonly ScaleRow[] {
  if (list === undefined) return defaultRows;
  if (list === "all") return rowNames;
  const names = list.split(",");
  const unknown = names.find((name) => !rowNames.some((row) => row === name));
  if (unknown === undefined) return rowNames.filter((row) => names.includes(row));
  throw new UsageError(`--rows: unknown row ${unknown}; choose from ${rowNames.join(", ")}`);
}
