/** repair: runs anti-entropy on all partitions. */

import { type CommandSpec, flags } from "../lib/command.ts";
import { printAdminReply } from "../lib/connection.ts";
import { formatTable } from "../lib/table.ts";
import { count } from "../lib/units.ts";

export const repairCommand: CommandSpec = {
  name: "repair",
  summary: "run anti-entropy now: compare all replicas and update stale ones",
  options: [flags.timeout],
  examples: ["kvctl -e localhost:7400 repair"],
  run: (invocation) => {
    const options = { timeout: `${defaultTimeoutMs}ms`, ...invocation.options };
    return printAdminReply({ ...invocation, options }, "repair", repairText);
  },
};

/** The largest allowed timeout, because a repair compares all partitions. */
const defaultTimeoutMs = 60_000;

interface RepairReply {
  readonly nodes: readonly { node: number; partitions: number; sent: number; received: number }[];
}

function repairText(reply: RepairReply): string {
  const rows = reply.nodes.map(({ node, partitions, sent, received }) => [
    String(node),
    count(partitions),
    count(sent),
    count(received),
  ]);
  const headers = ["node", "partitions compared", "keys sent", "keys received"];
  return formatTable(headers, rows);
}
