/** hints: pending hinted writes. */

import { type CommandSpec, flags } from "../lib/command.ts";
import { printAdminReply } from "../lib/connection.ts";
import { table } from "../lib/table.ts";
import { count } from "../lib/units.ts";

export const hintsCommand: CommandSpec = {
  name: "hints",
  summary: "list pending hints (writes stored for unreachable owners)",
  options: [flags.timeout],
  examples: ["kvctl -e localhost:7400 hints"],
  run: (invocation) => printAdminReply(invocation, "hints", hintsText),
};

interface Hints {
  readonly hints: readonly { holder: number; target: number; keys: number }[];
}

function hintsText(found: Hints): string {
  const rows = found.hints.map(({ holder, target, keys }) => [
    String(holder),
    String(target),
    count(keys),
  ]);
  return rows.length === 0 ? "no hints\n" : table(["held by", "for node", "keys"], rows);
}
