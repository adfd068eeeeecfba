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
  const rows = reply.nodes.map(({ node, reapable, tombstones, rounds, running, lastFailure }) => [
    String(node),
    count(reapable),
    count(tombstones),
    count(rounds),
    count(running),
    lastFailure === "" ? "-" : lastFailure,
  ]);
  const headers = [
    "node",
    "keys awaiting GC",
    "tombstones",
    "rounds led",
    "running",
    "last failure",
  ];
  return formatTable(headers, rows);
}
