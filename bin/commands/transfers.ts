/** transfers: progress of partition transfers. */

import { type CommandSpec, flags } from "../lib/command.ts";
import { printAdminReply } from "../lib/connection.ts";
import { formatTable } from "../lib/table.ts";
import { count, duration, plural, size } from "../lib/units.ts";

export const transfersCommand: CommandSpec = {
  name: "transfers",
  summary: "show the progress and remaining time of partition transfers",
  options: [flags.timeout],
  examples: ["kvctl -e localhost:7400 transfers"],
  run: (invocation) => printAdminReply(invocation, "transfers", transfersText),
};

interface Transfer {
  readonly partition: number;
  readonly source?: number;
  readonly target: number;
  readonly phase: "waiting" | "streaming" | "verifying";
  readonly keysDone: number;
  readonly keysTotal?: number;
  readonly bytesDone: number;
  readonly etaMs?: number;
}

interface TransfersReply {
  readonly moves: number;
  readonly timeLeftMs: number | null;
  readonly transfers: readonly Transfer[];
}

const rowsMax = 20;

function transfersText({ moves, timeLeftMs, transfers: all }: TransfersReply): string {
  if (all.length === 0) {
    return moves === 0
      ? "no transfers in progress\n"
      : `${plural(moves, "partition")} about to change owners\n`;
  }
  const inPhase = (wanted: Transfer["phase"]) => all.filter(({ phase }) => phase === wanted);
  const active = [...inPhase("streaming"), ...inPhase("verifying")];
  const waiting = all.length - active.length;
  const rows = active
    .slice(0, rowsMax)
    .map((one) => [
      String(one.partition),
      String(one.source ?? "-"),
      String(one.target),
      one.phase,
      one.keysTotal === undefined ? count(one.keysDone) : ratio(one.keysDone, one.keysTotal),
      size(one.bytesDone),
      one.etaMs === undefined ? "-" : duration(one.etaMs),
    ]);
  const headers = ["partition", "from", "to", "phase", "keys", "bytes", "left"];
  const more = active.length - rows.length;
  const bytes = all.reduce((sum, { bytesDone }) => sum + bytesDone, 0);
  const left = timeLeftMs === null ? "" : `, about ${duration(timeLeftMs)} left`;
  const head =
    `${plural(all.length, "transfer")}, ${count(waiting)} queued; ` +
    `${size(bytes)} transferred${left}\n`;
  const tail = more > 0 ? `… and ${count(more)} more\n` : "";
  return `${head}${rows.length === 0 ? "" : formatTable(headers, rows)}${tail}`;
}

function ratio(done: number, total: number): string {
  return `${count(done)} of ${count(total)}`;
}
