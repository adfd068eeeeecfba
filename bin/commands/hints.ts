/** hints: pending hinted writes. */

import { type CommandSpec, flags } from "../cli/command.ts";
import { formatTable } from "../cli/table.ts";
import { count } from "../cli/units.ts";
import { type AdminReply, printAdminReply } from "../cluster/connection.ts";

export const hintsCommand: CommandSpec = {
  name: "hints",
  summary: "list pending hints (writes stored for unreachable owners)",
  options: [flags.timeout],
  examples: ["kvctl -e localhost:7400 hints"],
  run: (invocation) => printAdminReply(invocation, "hints", hintsText),
};

function hintsText(reply: AdminReply<"hints">): string {
  if (reply.hints.length === 0) return "no hints\n";
  const rows = reply.hints.toSorted((a, b) => a.holder - b.holder || a.target - b.target);
  return formatTable(rows, {
    "held by": (row) => row.holder,
    "for node": (row) => row.target,
    keys: (row) => count(row.keys),
  });
}
