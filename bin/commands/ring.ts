/**
 * ring: shows partition ownership. `ring force` recovers a cluster that has lost the majority of
 * the nodes that vote on membership changes.
 */

import type { RingState } from "../../src/index.ts";
import { type CommandSpec, flags, type Invocation } from "../cli/command.ts";
import { usageError } from "../cli/exit.ts";
import { formatTable } from "../cli/table.ts";
import { size } from "../cli/units.ts";
import { sendAdminRequest, withClient } from "../cluster/connection.ts";
import { planText } from "../cluster/membership.ts";
import { memberSymbol, renderRing } from "../cluster/ring-diagram.ts";

export const ringCommand: CommandSpec = {
  name: "ring",
  summary: 'show partition ownership; "ring force" recovers from a lost voter quorum',
  arguments: [["[verb]", 'force: use when "kvctl status" reports no voter quorum']],
  options: [
    ["--lost <nodes>", "with force: comma-separated IDs of permanently lost nodes, if any"],
    ["--yes", "with force: apply the change instead of only printing the plan"],
    flags.timeout,
  ],
  examples: ["kvctl -e localhost:7400 ring", "kvctl -e localhost:7400 ring force --lost 2,3 --yes"],
  run: ring,
};

async function ring(invocation: Invocation): Promise<void> {
  const [verb] = invocation.args;
  if (verb === "force") return forceRingChange(invocation);
  if (verb !== undefined)
    throw usageError(`unknown ring action "${verb}"; use "kvctl ring" or "kvctl ring force"`);
  return withClient(invocation, async (client) => {
    const state = await sendAdminRequest(invocation, client, "ring");
    const { nodes } = await sendAdminRequest(invocation, client, "sizes");
    const sizes = new Map(nodes.map((one) => [one.node, size(one.bytes)]));
    await invocation.output.result({ ...state, sizes: nodes }, ringText(state, sizes));
  });
}

function ringText(state: RingState, sizes: ReadonlyMap<number, string>): string {
  const owning = new Set(state.owners.flat());
  // A removed node owns its partitions until they have moved.
  const present = state.members.filter((one) => one.state !== "left" || owning.has(one.id));
  const picture = renderRing(state).map((line) => `${line.trimEnd()}\n`);
  const table = formatTable(present, {
    symbol: (member) => memberSymbol(state.members.indexOf(member)),
    id: ({ id }) => id,
    address: ({ address, state }) => (state === "left" ? `${address} (removed)` : address),
    dc: ({ dc }) => dc,
    weight: ({ weight }) => weight,
    partitions: ({ id }) => state.owners.filter((owners) => owners.includes(id)).length,
    "as first replica": ({ id }) => state.owners.filter((owners) => owners[0] === id).length,
    bytes: ({ id }) => sizes.get(id) ?? "-",
  });
  const title = `${state.owners.length} partitions, ${state.n} replicas, epoch ${state.epoch}\n`;
  const caption =
    "partitions run clockwise from the top; each symbol is the node with the first replica\n";
  const hasOneFirstOwner = state.owners.every(([first]) => first === state.owners[0]?.[0]);
  const note =
    hasOneFirstOwner && state.owners.some((owners) => owners.length > 1)
      ? "partitions with the same owners have the same first replica, so that their requests share batches\n"
      : "";
  return `${title}${caption}${picture.join("")}${table}${note}${balanceText(state)}`;
}

/** Reports how evenly each data centre spreads replicas over its nodes, adjusted for weight. */
function balanceText({ members, owners }: RingState): string {
  const staying = members.filter((member) => member.state === "member");
  const names = [...new Set(staying.map(({ dc }) => dc))].sort();
  return names
    .map((name) => {
      const dcMembers = staying.filter(({ dc }) => dc === name);
      const owned = dcMembers.map(({ id }) => owners.filter((row) => row.includes(id)).length);
      const weights = dcMembers.reduce((sum, { weight }) => sum + weight, 0);
      const total = owned.reduce((sum, one) => sum + one, 0);
      const loads = owned.map((one, i) => {
        const fair = (total * (dcMembers[i]?.weight ?? 1)) / weights;
        return fair === 0 ? 1 : one / Math.min(fair, owners.length);
      });
      const percent = (value: number): string => `${(100 * value).toFixed(1)}%`;
      const range = `${percent(Math.min(...loads))} to ${percent(Math.max(...loads))}`;
      return `${name}: each node stores ${range} of the replicas expected for its weight\n`;
    })
    .join("");
}

const dataLossWarning = [
  '"ring force" cannot verify that the lost nodes have stopped; data stored only on them ' +
    "will be lost, and they can never rejoin",
  "if the nodes are permanently lost, repeat the command with --yes on one surviving node",
] as const;
/** Message and hint for `ring force` without --lost and without --yes. */
const voteResetWarning = [
  '"ring force" will restart membership voting without removing any node',
  'if "kvctl status" reports no voter quorum, repeat the command with --yes',
] as const;

/** Runs `ring force`. Requires --yes even in scripts, because the command can lose data. */
async function forceRingChange(invocation: Invocation): Promise<void> {
  const { options, output } = invocation;
  const text = typeof options["lost"] === "string" ? options["lost"] : "";
  const lost = text.split(",").flatMap((name) => (name.trim() === "" ? [] : [name.trim()]));
  return withClient(invocation, async (client) => {
    const changes = lost.map((node) => ({ kind: "remove", node, acceptLoss: true }));
    const plan = await sendAdminRequest(invocation, client, "plan", { changes });
    if (!output.json) output.note(planText(plan).trimEnd());
    if (options["yes"] !== true) {
      const [message, hint] = lost.length === 0 ? voteResetWarning : dataLossWarning;
      throw usageError(message, hint);
    }
    const reply = await sendAdminRequest(invocation, client, "ring-force", { lost });
    const { epoch, generation } = reply;
    await output.result(
      reply,
      `forced the membership change: ring generation ${generation}, epoch ${epoch}\n`,
    );
  });
}
