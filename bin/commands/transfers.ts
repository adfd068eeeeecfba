/** transfers: progress of partition transfers. */

import { setTimeout } from "node:timers/promises";
import type { Client } from "../../src/client/api.ts";
import { type CommandSpec, flags, type Invocation } from "../cli/command.ts";
import { createProgress, progressBar } from "../cli/progress.ts";
import { formatTable } from "../cli/table.ts";
import { count, duration, plural, size } from "../cli/units.ts";
import {
  type AdminReply,
  printAdminReply,
  sendAdminRequest,
  withClient,
} from "../cluster/connection.ts";

export const transfersCommand: CommandSpec = {
  name: "transfers",
  summary: "show the progress and remaining time of partition transfers",
  options: [["--watch", "show progress until all transfers have finished"], flags.timeout],
  examples: ["kvctl -e localhost:7400 transfers"],
  run: (invocation) =>
    invocation.options["watch"] === true
      ? withClient(invocation, (client) => watchTransfers(invocation, client))
      : printAdminReply(invocation, "transfers", transfersText),
};

const displayedTransfersMax = 20;
const pollIntervalMs = 500;

/** Polls until nothing is left to transfer. With --json, prints one line per poll. */
async function watchTransfers(invocation: Invocation, client: Client): Promise<void> {
  const { output } = invocation;
  const progress = createProgress(output);
  let total = 0;
  try {
    while (!output.isClosed) {
      const reply = await sendAdminRequest(invocation, client, "transfers");
      // Rebuilding a replica is a transfer but not a move.
      const left = Math.max(reply.moves, new Set(reply.transfers.map((one) => one.partition)).size);
      if (left === 0) progress.finish();
      if (output.json || total === 0 || left === 0)
        await output.result(reply, transfersText(reply));
      if (left === 0) return;
      total = Math.max(total, left);
      const bar = progressBar(1 - left / total, 20);
      const eta = reply.timeLeftMs ? `, about ${duration(reply.timeLeftMs)} left` : "";
      progress.update(() => `${bar} ${total - left} of ${total} partitions transferred${eta}`);
      await setTimeout(pollIntervalMs);
    }
  } finally {
    progress.finish();
  }
}

function transfersText({ moves, timeLeftMs, transfers: all }: AdminReply<"transfers">): string {
  if (all.length === 0 && moves === 0) return "no transfers in progress\n";
  if (all.length === 0) return `${plural(moves, "partition")} about to change owners\n`;
  const inPhase = (wanted: (typeof all)[number]["phase"]) =>
    all.filter(({ phase }) => phase === wanted);
  const active = [...inPhase("streaming"), ...inPhase("verifying")];
  const waiting = all.length - active.length;
  const rows = active.slice(0, displayedTransfersMax);
  const table = formatTable(rows, {
    partition: (row) => row.partition,
    from: (row) => row.source ?? "-",
    to: (row) => row.target,
    phase: (row) => row.phase,
    keys: ({ keysDone, keysTotal }) =>
      keysTotal === undefined ? count(keysDone) : `${count(keysDone)} of ${count(keysTotal)}`,
    bytes: (row) => size(row.bytesDone),
    left: (row) => (row.etaMs === undefined ? "-" : duration(row.etaMs)),
  });
  const more = active.length - rows.length;
  const bytes = all.reduce((sum, { bytesDone }) => sum + bytesDone, 0);
  const left = timeLeftMs === null ? "" : `, about ${duration(timeLeftMs)} left`;
  const head =
    `${plural(all.length, "transfer")}, ${count(waiting)} queued; ` +
    `${size(bytes)} transferred${left}\n`;
  const tail = more > 0 ? `… and ${count(more)} more\n` : "";
  return `${head}${rows.length === 0 ? "" : table}${tail}`;
}
