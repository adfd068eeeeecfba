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
  summary: "make a consistent copy, with tables linked; of a cluster: one of each node",
  arguments: [["<directory>", "the new directory, on the same file system; -e: a name"]],
  options: [["--node <id>", "-e: of this node alone"], flags.timeout],
  examples: [
    "kvctl --db data checkpoint backup",
    "kvctl -e localhost:7400 checkpoint monday",
    "kvctl -e localhost:7400 checkpoint monday --node 2",
  ],
  run: checkpoint,
};

/** The logs of all that is in memory are written out, which may take long on a slow disk. */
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
  if (directory === "") throw usage("which directory?", "name one that is not there yet");
  await withDatabase(invocation, "write", (engine) => engine.checkpoint(directory));
  await output.result({ checkpoint: directory }, `copied to ${directory}\n`);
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
  // Nothing was made: what went wrong is the answer.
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
  const message = `--node is the number of a node, got ${JSON.stringify(text)}`;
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
    return `! node ${node} has none: ${message} (${code})\n`;
  });
  const done = `${plural(nodes.length, "checkpoint")} made\n`;
  return `${table(["node", "keys", "bytes", "path on its machine"], rows)}${lines.join("")}${done}`;
}
