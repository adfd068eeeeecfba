/** restore: creates a data directory from a checkpoint, for the original cluster or a new one. */

import type { CommandSpec, Invocation } from "../cli/command.ts";
import { usageError } from "../cli/exit.ts";
import { withProgress } from "../cli/progress.ts";

export const restoreCommand: CommandSpec = {
  name: "restore",
  summary: `restore a node's data directory from a checkpoint; for a backup file, see "backup restore"`,
  arguments: [["<checkpoint>", 'one node\'s directory (such as node-2) from "kvctl checkpoint"']],
  options: [
    ["--data <dir>", "destination directory; must be empty or not exist"],
    [
      "--whole <label>",
      "restore the whole cluster under a new cluster ID; stop all nodes first and use the same " +
        "new label on each; writes made after the checkpoint are lost",
    ],
    ["--addresses <list>", "with --whole: new node addresses, as 1=HOST:PORT,2=HOST:PORT"],
  ],
  examples: [
    "kvctl restore n2-checkpoints/monday/node-2 --data n2",
    "kvctl restore n2-checkpoints/monday/node-2 --data n2 --whole recovery-1",
    "kvctl restore node-1 --data n1 --whole test --addresses 1=127.0.0.1:7500",
  ],
  run: restore,
};

async function restore(invocation: Invocation): Promise<void> {
  const { args, options, output } = invocation;
  const { data, whole } = options;
  if (typeof data !== "string") {
    throw usageError(
      "missing destination directory; use --data DIR",
      'this command restores a checkpoint; to load a backup file, use "kvctl backup restore FILE"',
    );
  }
  if (whole !== undefined && !/^[A-Za-z0-9._-]{1,64}$/.test(String(whole))) {
    throw usageError("the label after --whole must be 1 to 64 letters, digits, '-', '_' or '.'");
  }
  const addresses = parseAddresses(options["addresses"]);
  if (addresses !== undefined && whole === undefined) {
    throw usageError("--addresses requires --whole", "a single restored node keeps its address");
  }
  const { restoreNode } = await import("../../src/index.ts");
  const checkpoint = args[0] ?? "";
  const restored = await withProgress(output, "restoring the checkpoint", () =>
    restoreNode({ checkpoint, data, whole: whole as string, addresses }),
  );
  const { id, clusterId, address } = restored;
  const cluster = whole === undefined ? "cluster" : "new cluster";
  const newIdNote = "the cluster ID has changed: restore every node, then restart all clients\n";
  const { noPortAddress } = await import("../../src/server/membership/identity.ts");
  const nextStep =
    address === noPortAddress
      ? `to use the database, pass ${data} to open() or to kvctl --db\n`
      : "start the node with this command, adding its original --config or TLS and credential flags:" +
        `\n  kvctl serve --data ${data} --listen ${address}\n`;
  const text =
    `restored node ${id} of ${cluster} ${clusterId.slice(0, 8)} to ${data}\n` +
    (whole === undefined ? "" : newIdNote) +
    nextStep;
  await output.result(restored, text);
}

function parseAddresses(text: unknown): ReadonlyMap<number, string> | undefined {
  if (typeof text !== "string") return undefined;
  const addresses = new Map<number, string>();
  for (const part of text.split(",")) {
    const match = /^([1-9]\d{0,8})=(\S+:\d{1,5})$/.exec(part.trim());
    if (match === null) throw usageError(`--addresses must list ID=HOST:PORT, got ${part.trim()}`);
    addresses.set(Number(match[1]), match[2] ?? "");
  }
  return addresses;
}
