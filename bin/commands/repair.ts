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
    // Default to the largest allowed timeout, because a repair compares all partitions.
    const options = { timeout: "60s", ...invocation.options };
    return printAdminReply({ ...invocation, options }, "repair", repairText);
  },
};

interface RepairReply {
  readonly nodes: readonly { node: number; partitions: number; sent: number; received: number }[];
}

function repairText(reply: RepairReply): string {
  return formatTable(reply.nodes, {
    node: (row) => row.node,
    "partitions compared": (row) => count(row.partitions),
    "keys sent": (row) => count(row.sent),
    "keys received": (row) => count(row.received),
  });
}
