/** bucket create, list and set: named key spaces and their properties. */

import type { BucketProperties, Client } from "../../src/client/api.ts";
import type { BucketRecord } from "../../src/index.ts";
import { type CommandSpec, flags, type Invocation } from "../lib/command.ts";
import { timeoutOption, withClient } from "../lib/connection.ts";
import { CommandError, usageError } from "../lib/exit.ts";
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

async function bucket(invocation: Invocation): Promise<void> {
  const [verb = "", name] = invocation.args;
  if (verb === "list") return listBuckets(invocation);
  if (verb !== "create" && verb !== "set") {
    throw usageError(`unknown bucket action "${verb}"; use create, set or list`);
  }
  if (name === undefined) throw usageError(`missing bucket name; use "kvctl bucket ${verb} NAME"`);
  const properties = parseProperties(invocation);
  if (verb === "set" && Object.values(properties).every((value) => value === undefined)) {
    throw usageError('"bucket set" requires --r, --w, --resolver or --ttl');
  }
  const options = { timeoutMs: timeoutOption(invocation) };
  const records = await withClient(invocation, async (client) => {
    if (verb === "create") await client.createBucket(name, properties, options);
    else await client.setBucket(name, properties, options);
    return (await client.buckets(options)).filter((one) => one.name === name);
  });
  await invocation.output.result(records[0], bucketTable(records));
}

async function listBuckets(invocation: Invocation): Promise<void> {
  if (invocation.args[1] !== undefined) throw usageError('"bucket list" takes no name');
  const timeoutMs = timeoutOption(invocation);
  const buckets = await withClient(invocation, (client: Client) => client.buckets({ timeoutMs }));
  await invocation.output.result({ buckets }, bucketTable(buckets));
}

function parseProperties({ options }: Invocation): BucketProperties {
  const { resolver, ttl } = options;
  const known = resolvers.find((one) => one === resolver);
  if (resolver !== undefined && known === undefined) {
    throw usageError(`--resolver must be one of ${resolvers.join(", ")}, got ${String(resolver)}`);
  }
  const ttlMs = typeof ttl !== "string" ? undefined : ttl === "never" ? 0 : parseDuration(ttl);
  return {
    r: parseBucketQuorum(options["r"], "--r"),
    w: parseBucketQuorum(options["w"], "--w"),
    resolver: known,
    ttlMs,
  };
}

/** Parses the value of --r or --w. A value of 0 resets the quorum to the cluster default. */
function parseBucketQuorum(text: unknown, name: string): number | undefined {
  if (text === undefined) return undefined;
  if (/^\d+$/.test(String(text))) return Number(text);
  const message = `${name} must be 1 to n, or 0 for the default, got ${JSON.stringify(text)}`;
  throw new CommandError("QUORUM_INVALID", message);
}

function bucketTable(buckets: readonly BucketRecord[]): string {
  if (buckets.length === 0) return "no buckets have been created\n";
  return formatTable(buckets, {
    bucket: ({ name }) => name,
    r: ({ r }) => r || "default",
    w: ({ w }) => w || "default",
    resolver: ({ resolver }) => resolver,
    ttl: ({ ttlMs }) => (ttlMs === 0 ? "never" : formatTtl(ttlMs)),
  });
}

/** Formats a TTL in --ttl syntax, using the largest unit that divides it exactly. */
function formatTtl(ms: number): string {
  const unit = ["d", "h", "m", "s"].find((name) => ms % parseDuration(`1${name}`) === 0) ?? "ms";
  return `${ms / parseDuration(`1${unit}`)}${unit}`;
}
