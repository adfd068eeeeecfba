/** The arguments of `bench -e`. */
import { parseBenchArguments, parseIntegerFlag, UsageError } from "../lib/arguments.ts";

export const ycsbLetters = ["a", "b", "c", "f", "d", "e"] as const;
export type YcsbLetter = (typeof ycsbLetters)[number];

export interface EndpointsOptions {
  readonly endpoints: string;
  readonly ycsbLetters: readonly YcsbLetter[];
  /** Number of keys in the data set. */
  readonly n: number;
  readonly valueBytes: number;
  /** Number of concurrent request loops. */
  readonly callers: number;
  readonly seconds: number;
  /** Fixed request rate per second. If undefined, each caller sends requests back to back. */
  readonly rate: number | undefined;
  readonly r: number | undefined;
  readonly w: number | undefined;
  readonly routing: "aware" | "any";
  readonly bucket: string;
  readonly prefix: string;
  readonly loadRecords: boolean;
  readonly keepRecords: boolean;
  /** Path of the JSON result file. */
  readonly json: string | undefined;
}

export const endpointsUsage = `\
bench -e HOST:PORT,… [a b c f d e]   run YCSB against an existing cluster: load records, run the
                                     named workloads (default: all), then delete the records
  a  50 % reads, 50 % updates          d  95 % reads of recent records, 5 % inserts
  b  95 % reads, 5 % updates           e  95 % scans of 1 to 100 entries, 5 % inserts
  c  reads only                        f  50 % reads, 50 % read-modify-writes

--n 10000            number of records
--value 100          value size in bytes
--callers 64         concurrent requests
--seconds 10         duration of each workload
--rate R             send R requests per second (open loop) instead of using --callers
--r N, --w N         read and write quorums (default: those of the bucket or cluster)
--routing aware      aware: send to an owner of the key; any: round-robin over the endpoints
--bucket NAME        bucket to use (default: the unnamed bucket)
--prefix bench/      key prefix
--no-load            reuse the records of an earlier run with --keep
--keep               do not delete the records
--json FILE          save the results for bench compare
kvctl's connection flags also apply: --token-file, --tls, --tls-ca, --tls-cert, --tls-key`;

/** Parses the arguments of `bench -e`. Returns undefined for `--help`. */
export function parseEndpointsOptions(argv: readonly string[]): EndpointsOptions | undefined {
  const { values, positionals } = parseFlags(argv);
  if (values.help) return undefined;
  const chosen = positionals.map((name) => {
    const letter = ycsbLetters.find((candidate) => candidate === name.toLowerCase());
    if (letter !== undefined) return letter;
    throw new UsageError(
      `unknown workload ${name}; choose from ${[...ycsbLetters].sort().join(", ")}`,
    );
  });
  const { routing, endpoints = "" } = values;
  if (routing !== "aware" && routing !== "any") {
    throw new UsageError(`--routing must be aware or any, got ${routing}`);
  }
  const optional = (name: string, given: string | undefined, max: number) =>
    given === undefined ? undefined : parseIntegerFlag(name, given, { min: 1, max });
  return {
    endpoints,
    ycsbLetters: chosen.length === 0 ? ycsbLetters : chosen,
    n: parseIntegerFlag("n", values.n, { min: 100, max: 100_000_000 }),
    valueBytes: parseIntegerFlag("value", values.value, { min: 1, max: 1 << 20 }),
    callers: parseIntegerFlag("callers", values.callers, { min: 1, max: 4_000 }),
    seconds: parseIntegerFlag("seconds", values.seconds, { min: 1, max: 86_400 }),
    rate: optional("rate", values.rate, 1_000_000),
    r: optional("r", values.r, 7),
    w: optional("w", values.w, 7),
    routing,
    bucket: values.bucket ?? "",
    prefix: values.prefix,
    loadRecords: !values["no-load"],
    keepRecords: values.keep,
    json: values.json,
  };
}

function parseFlags(argv: readonly string[]) {
  const text = { type: "string" } as const;
  const flag = { type: "boolean", default: false } as const;
  return parseBenchArguments(argv, {
    help: { type: "boolean", short: "h", default: false },
    endpoints: { type: "string", short: "e" },
    n: { ...text, default: "10000" },
    value: { ...text, default: "100" },
    callers: { ...text, default: "64" },
    seconds: { ...text, default: "10" },
    routing: { ...text, default: "aware" },
    prefix: { ...text, default: "bench/" },
    rate: text,
    r: text,
    w: text,
    bucket: text,
    json: text,
    keep: flag,
    "no-load": flag,
  });
}
