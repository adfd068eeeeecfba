/** cleanup: progress of tombstone GC. */

import { type CommandSpec, flags } from "../cli/command.ts";
import { formatTable } from "../cli/table.ts";
import { count } from "../cli/units.ts";
import { type AdminReply, printAdminReply } from "../cluster/connection.ts";

export const cleanupCommand: CommandSpec = {
  name: "cleanup",
  summary: "show the progress of tombstone garbage collection",
  options: [flags.timeout],
  examples: ["kvctl -e localhost:7400 cleanup"],
  run: (invocation) => printAdminReply(invocation, "cleanup", cleanupText),
};

function cleanupText(reply: AdminReply<"cleanup">): string {
  const table = formatTable(reply.nodes, {
    node: (row) => row.node,
    "keys to clean": (row) => count(row.reapable),
    tombstones: (row) => count(row.tombstones),
    "rounds completed": (row) => count(row.rounds),
    "rounds running": (row) => count(row.running),
    "last failure": (row) => row.lastFailure || "-",
  });
  return (
    `${table}keys to clean: tombstones, plus live keys that will lose only version metadata\n` +
    "rounds: garbage collection rounds that the node has coordinated since it started\n"
  );
}
