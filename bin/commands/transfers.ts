/** transfers: progress and rate limit of partition transfers. */

import { setTimeout } from "node:timers/promises";
import type { Client } from "../../src/client/api.ts";
import { type CommandSpec, flags, type Invocation } from "../cli/command.ts";
import { warn } from "../cli/output.ts";
import { createProgress, progressBar } from "../cli/progress.ts";
import { formatTable } from "../cli/table.ts";
import { count, duration, parseByteRate, plural, size } from "../cli/units.ts";
import { type AdminReply, sendAdminRequest, withClient } from "../cluster/connection.ts";

export const transfersCommand: CommandSpec = {
  name: "transfers",
  summary: "show the progress and remaining time of partition transfers",
  options: [
    ["--watch", "show progress until all transfers have finished"],
    [
      "--rate <bytes>",
      "limit each running node to this many bytes per second until it restarts, such as 50MiB; 0 for no limit",
    ],
    flags.timeout,
  ],
  examples: ["kvctl -e localhost:7400 transfers", "kvctl -e localhost:7400 transfers --rate 50MiB"],
  run: transfers,
};

async function transfers(invocation: Invocation): Promise<void> {
  const { rate, watch } = invocation.options;
  const bytesPerSecond = typeof rate === "string" ? parseByteRate(rate) : undefined;
  await withClient(invocation, async (client) => {
    if (bytesPerSecond !== undefined) await setRate(invocation, client, bytesPerSecond);
    if (watch === true) return watchTransfers(invocation, client);
    const reply = await sendAdminRequest(invocation, client, "transfers");
    await invocation.output.result(reply, transfersText(reply));
  });
}

async function setRate(invocation: Invocation, client: Client, bytesPerSecond: number) {
  const args = { bytesPerSecond };
  const { missing } = await sendAdminRequest(invocation, client, "transfer-rate", args);
  for (const node of missing) {
    const message = `node ${node} is down or did not answer, and may keep its rate limit`;
    warn(invocation.output, { code: "RATE_NOT_SET", message });
  }
}

const displayedTransfersMax = 20;
const pollIntervalMs = 500;
/** Without a terminal, `--watch` prints its progress as a new line after this many polls. */
const pollsPerNote = 20;

/** Polls until nothing is left to transfer. With --json, prints one line per poll. */
async function watchTransfers(invocation: Invocation, client: Client): Promise<void> {
  const { output } = invocation;
  const progress = createProgress(output);
  let total = 0;
  const shownPauses = new Set<string>();
  try {
    for (let polls = 1; !output.isClosed; polls++) {
      const reply = await sendAdminRequest(invocation, client, "transfers");
      // Rebuilding a replica is a transfer but not a move.
      const left = Math.max(reply.moves, new Set(reply.transfers.map((one) => one.partition)).size);
      if (output.json || total === 0 || left === 0)
        await output.result(reply, transfersText(reply));
      if (left === 0) return;
      const pauses = pauseLines(reply);
      for (const pause of pauses) {
        // The first poll has printed its pauses with the table.
        if (!output.json && total > 0 && !shownPauses.has(pause)) output.note(`! ${pause}`);
        shownPauses.add(pause);
      }
      total = Math.max(total, left);
      const bar = progressBar(1 - left / total, 20);
      const eta = reply.timeLeftMs ? `, about ${duration(reply.timeLeftMs)} left` : "";
      const line = `${bar} ${total - left} of ${total} partitions transferred${pauses.length > 0 ? ", paused" : eta}`;
      progress.update(() => line);
      if (!output.canRedraw && !output.json && polls % pollsPerNote === 0) output.note(line);
      await setTimeout(pollIntervalMs);
    }
  } finally {
    progress.finish();
  }
}

function transfersText(reply: AdminReply<"transfers">): string {
  const nodesByRate = new Map<number, number[]>();
  for (const { node, bytesPerSecond } of reply.rateLimits)
    nodesByRate.set(bytesPerSecond, [...(nodesByRate.get(bytesPerSecond) ?? []), node]);
  const limits = [...nodesByRate].map(
    ([rate, nodes]) =>
      `rate limit: ${size(rate)}/s on ${nodes.length === 1 ? "node" : "nodes"} ${nodes.join(", ")}\n`,
  );
  return [progressText(reply), ...pauseLines(reply).map((line) => `! ${line}\n`), ...limits].join(
    "",
  );
}

function pauseLines({ pauses = [] }: AdminReply<"transfers">): string[] {
  return pauses.map(({ message, remedy }) => `${message}; ${remedy}`);
}

function progressText({ moves, timeLeftMs, transfers: all }: AdminReply<"transfers">): string {
  if (all.length === 0 && moves === 0) return "no transfers in progress\n";
  if (all.length === 0) return `${plural(moves, "partition")} about to change owners\n`;
  const inPhase = (wanted: (typeof all)[number]["phase"]) =>
    all.filter(({ phase }) => phase === wanted);
  const active = [...inPhase("streaming"), ...inPhase("verifying")];
  const paused = inPhase("paused").length;
  const waiting = all.length - active.length - paused;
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
    `${plural(all.length, "transfer")}, ${count(waiting)} queued${paused > 0 ? `, ${count(paused)} paused` : ""}; ` +
    `${size(bytes)} transferred${left}\n`;
  const tail = more > 0 ? `… and ${count(more)} more\n` : "";
  return `${head}${rows.length === 0 ? "" : table}${tail}`;
}
