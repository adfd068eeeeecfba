/** checkpoint: a consistent copy of a database, or of each node's directory. */

import { clusterCodes, isClusterCode } from "../../src/errors.ts";
import { type CommandSpec, flags, type Invocation, isForCluster } from "../lib/command.ts";
import { timeoutOf, withClient } from "../lib/connection.ts";
import { withDatabase } from "../lib/database.ts";
import { CommandError, exits, usage } from "../lib/exit.ts";
import { table } from "../lib/table.ts";
import { count, plural, size } from "../lib/units.ts";

export const checkpointCommand: CommandSpec = {
  name: "checkpoint",
  summary: "create a consistent backup of a database, or of each node, using hard links",
  arguments: [["<directory>", "new directory on the same file system; -e: checkpoint name"]],
  options: [["--node <id>", "-e: checkpoint only this node"], flags.timeout],
  examples: [
    "kvctl --db data checkpoint backup",
    "kvctl -e localhost:7400 checkpoint monday",
    "kvctl -e localhost:7400 checkpoint monday --node 2",
  ],
  run: checkpoint,
};

/** A checkpoint writes out the WAL of every memtable, which can be slow. */
const patienceMs = 60_000;

interface Made {
  readonly name: string;
  readonly nodes: readonly { node: number; path: string; bytes: number; keys: number }[];
  readonly missing: readonly { node: number; code: string; message: string }[];
}

async function checkpoint(invocation: Invocation): Promise<number> {
  if (isForCluster(invocation)) return checkpointCluster(invocation);
  const { args, output } = invocation;
  const directory = args[0] ?? "";
  if (directory === "")
    throw usage("missing checkpoint directory", "use a path that does not exist");
  await withDatabase(invocation, "write", (engine) => engine.checkpoint(directory));
  await output.result({ checkpoint: directory }, `created checkpoint ${directory}\n`);
  return exits.ok;
}

async function checkpointCluster(invocation: Invocation): Promise<number> {
  const { args, options, output } = invocation;
  const name = args[0] ?? "";
  const timeoutMs = timeoutOf(invocation) ?? patienceMs;
  const node = nodeOf(options["node"]);
  const made = (await withClient(invocation, (client) =>
    client.admin("checkpoint", { name, node }, { timeoutMs }),
  )) as Made;
  const [first] = made.missing;
  // If every node failed, report the first error instead of a partial result.
  if (made.nodes.length === 0 && first !== undefined) {
    const exit = isClusterCode(first.code) ? clusterCodes[first.code].exit : exits.failure;
    throw new CommandError(first.code, first.message, { exit });
  }
  await output.result(made, textOf(made));
  return made.missing.length === 0 ? exits.ok : exits.partial;
}

function nodeOf(text: unknown): number | undefined {
  if (text === undefined) return undefined;
  if (/^[1-9]\d{0,8}$/.test(String(text))) return Number(text);
  const message = `--node must be a node ID, got ${JSON.stringify(text)}`;
  throw new CommandError("NODE_UNKNOWN", message, { exit: exits.usage });
}

function textOf({ nodes, missing }: Made): string {
  const rows = nodes.map(({ node, path, bytes, keys }) => [
    String(node),
    count(keys),
    size(bytes),
    path,
  ]);
  const lines = missing.map(({ node, code, message }) => {
    return `! checkpoint failed on node ${node}: ${message} (${code})\n`;
  });
  const done = `${plural(nodes.length, "checkpoint")} created\n`;
  return `${table(["node", "keys", "bytes", "path on node"], rows)}${lines.join("")}${done}`;
}
