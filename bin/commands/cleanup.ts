/** cleanup: progress of tombstone GC. */

import { type CommandSpec, flags } from "../lib/command.ts";
import { printAdminReply } from "../lib/connection.ts";
import { formatTable } from "../lib/table.ts";
import { count } from "../lib/units.ts";

export const cleanupCommand: CommandSpec = {
  name: "cleanup",
  summary: "show the progress of tombstone garbage collection",
  options: [flags.timeout],
  examples: ["kvctl -e localhost:7400 cleanup"],
  run: (invocation) => printAdminReply(invocation, "cleanup", cleanupText),
};

interface CleanupReply {
  readonly nodes: readonly {
    readonly node: number;
    readonly reapable: number;
    readonly tombstones: number;
    readonly rounds: number;
    readonly running: number;
    readonly lastFailure: string;
  }[];
}

function cleanupText(reply: CleanupReply): string {
  return formatTable(reply.nodes, {
    node: (row) => row.node,
    "keys with GC metadata": (row) => count(row.reapable),
    tombstones: (row) => count(row.tombstones),
    "GC rounds coordinated": (row) => count(row.rounds),
    running: (row) => count(row.running),
    "last failure": (row) => row.lastFailure || "-",
  });
}
