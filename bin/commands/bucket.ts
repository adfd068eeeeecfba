/** bucket create, list and set: named key spaces and their properties. */

import type { BucketProperties, Client } from "../../src/client/api.ts";
import type { BucketRecord } from "../../src/index.ts";
import { type CommandSpec, flags, type Invocation } from "../lib/command.ts";
import { timeoutOption, withClient } from "../lib/connection.ts";
import { CommandError, exitCodes, usageError } from "../lib/exit.ts";
import { formatTable } from "../lib/table.ts";
import { parseDuration } from "../lib/units.ts";

export const bucketCommand: CommandSpec = {
  name: "bucket",
  summary: "manage buckets (named key spaces): create NAME, set NAME, list",
  arguments: [
    ["<verb>", "create, set or list"],
    ["[name]", "bucket name"],
  ],
  options: [
    ["--r <n>", "read quorum (0: cluster default)"],
    ["--w <n>", "write quorum (0: cluster default)"],
    ["--resolver <name>", "how to merge siblings: siblings (keep all), lww, union, counter"],
    ["--ttl <time>", "default TTL of values, such as 30s, 7d or never"],
    flags.timeout,
  ],
  examples: [
    "kvctl -e localhost:7400 bucket create sessions --ttl 7d --resolver lww",
    "kvctl -e localhost:7400 bucket set sessions --w 1",
    "kvctl -e localhost:7400 bucket list",
    "kvctl -e localhost:7400 put user:42 open --bucket sessions",
  ],
  run: bucket,
};

const resolvers: readonly BucketRecord["resolver"][] = ["siblings", "lww", "union", "counter"];

async function bucket(invocation: Invocation): Promise<number> {
  const [verb = "", name] = invocation.args;
  switch (verb) {
    case "list":
      if (name !== undefined) throw usageError("bucket list takes no name");
      return list(invocation);
    case "create":
    case "set":
      if (name === undefined) throw usageError(`missing bucket name; use bucket ${verb} NAME`);
      return createOrUpdate(invocation, verb, name);
    default:
      throw usageError(`unknown bucket action "${verb}"; use create, set or list`);
  }
}

async function createOrUpdate(
  invocation: Invocation,
  verb: "create" | "set",
  name: string,
): Promise<number> {
  const properties = parseProperties(invocation);
  if (verb === "set" && Object.values(properties).every((value) => value === undefined)) {
    throw usageError("bucket set requires --r, --w, --resolver or --ttl");
  }
  const options = { timeoutMs: timeoutOption(invocation) };
  const records = await withClient(invocation, async (client) => {
    if (verb === "create") await client.createBucket(name, properties, options);
    else await client.setBucket(name, properties, options);
    return (await client.buckets(options)).filter((one) => one.name === name);
  });
  await invocation.output.result(records[0], bucketTable(records));
  return exitCodes.ok;
}

async function list(invocation: Invocation): Promise<number> {
  const timeoutMs = timeoutOption(invocation);
  const buckets = await withClient(invocation, (client: Client) => client.buckets({ timeoutMs }));
  await invocation.output.result({ buckets }, bucketTable(buckets));
  return exitCodes.ok;
}

function parseProperties({ options }: Invocation): BucketProperties {
  const { resolver } = options;
  const known = resolvers.find((one) => one === resolver);
  if (resolver !== undefined && known === undefined) {
    throw usageError(`--resolver must be one of ${resolvers.join(", ")}, got ${String(resolver)}`);
  }
  const { ttl } = options;
  const ttlMs = typeof ttl !== "string" ? undefined : ttl === "never" ? 0 : parseDuration(ttl);
  return {
    r: parseBucketQuorum(options["r"], "--r"),
    w: parseBucketQuorum(options["w"], "--w"),
    resolver: known,
    ttlMs,
  };
}

/** 0 resets the quorum to the cluster default. */
function parseBucketQuorum(text: unknown, name: string): number | undefined {
  if (text === undefined) return undefined;
  if (/^\d+$/.test(String(text))) return Number(text);
  const message = `${name} must be 1 to n, or 0 for the default, got ${JSON.stringify(text)}`;
  throw new CommandError("QUORUM_INVALID", message);
}

function bucketTable(buckets: readonly BucketRecord[]): string {
  if (buckets.length === 0) return "no buckets have been created\n";
  const quorumText = (quorum: number): string => (quorum === 0 ? "default" : String(quorum));
  const rows = buckets.map(({ name, r, w, resolver, ttlMs }) => [
    name,
    quorumText(r),
    quorumText(w),
    resolver,
    ttlMs === 0 ? "never" : formatTtl(ttlMs),
  ]);
  return formatTable(["bucket", "r", "w", "resolver", "ttl"], rows);
}

/** Formats a TTL in --ttl syntax, using the largest unit that divides it exactly. */
function formatTtl(ms: number): string {
  const units: readonly (readonly [string, number])[] = [
    ["d", 86_400_000],
    ["h", 3_600_000],
    ["m", 60_000],
    ["s", 1000],
  ];
  const [unit, size] = units.find(([, each]) => ms % each === 0) ?? ["ms", 1];
  return `${ms / size}${unit}`;
}
