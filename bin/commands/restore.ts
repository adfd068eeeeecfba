/** restore: a node's directory of a checkpoint, for that node or in a cluster of its own. */

import type { CommandSpec, Invocation } from "../lib/command.ts";
import { exits, usage } from "../lib/exit.ts";

export const restoreCommand: CommandSpec = {
  name: "restore",
  summary: "make a node's directory of a checkpoint, to be served again",
  arguments: [["<checkpoint>", "the directory node-ID that checkpoint made"]],
  options: [
    ["--data <dir>", "the directory to be made; absent or empty"],
    ["--whole <label>", "the whole cluster is restored: the same new label at every node"],
    ["--addresses <list>", "with --whole: where nodes are now, as 1=HOST:PORT,2=HOST:PORT"],
  ],
  examples: [
    "kvctl restore n2-checkpoints/monday/node-2 --data n2",
    "kvctl restore n2-checkpoints/monday/node-2 --data n2 --whole after-the-fire",
    "kvctl restore node-1 --data n1 --whole test --addresses 1=127.0.0.1:7500",
  ],
  run: restore,
};

const labelCharactersMax = 64;

async function restore(invocation: Invocation): Promise<number> {
  const { args, options, output } = invocation;
  const { data, whole } = options;
  if (typeof data !== "string") throw usage("where to? name the directory with --data DIR");
  if (whole !== undefined && !isLabel(whole)) {
    throw usage(`--whole is a label of 1 to ${labelCharactersMax} letters, digits, '-', '_', '.'`);
  }
  const addresses = addressesIn(options["addresses"]);
  if (addresses !== undefined && whole === undefined) {
    throw usage("--addresses goes with --whole", "one node comes back where it was");
  }
  const { restoreNode } = await import("../../src/index.ts");
  const checkpoint = args[0] ?? "";
  const restored = await restoreNode({ checkpoint, data, whole: whole as string, addresses });
  const { id, clusterId, address } = restored;
  const text =
    `node ${id} of cluster ${clusterId.slice(0, 8)} is in ${data}\n` +
    `start it with kvctl serve --data ${data} --listen ${address}\n`;
  await output.result(restored, text);
  return exits.ok;
}

function isLabel(text: unknown): boolean {
  return typeof text === "string" && /^[A-Za-z0-9._-]{1,64}$/.test(text);
}

function addressesIn(text: unknown): ReadonlyMap<number, string> | undefined {
  if (typeof text !== "string") return undefined;
  const addresses = new Map<number, string>();
  for (const part of text.split(",")) {
    const found = /^([1-9]\d{0,8})=(\S+:\d{1,5})$/.exec(part.trim());
    if (found === null) throw usage(`--addresses takes NUMBER=HOST:PORT, got ${part.trim()}`);
    addresses.set(Number(found[1]), found[2] ?? "");
  }
  return addresses;
}
