/** ring: who owns how much, as a picture and in numbers; and ring force. */

import type { Plan, RingState } from "../../src/index.ts";
import { type CommandSpec, flags, type Invocation } from "../lib/command.ts";
import { askNode, withClient } from "../lib/connection.ts";
import { exits, usage } from "../lib/exit.ts";
import { type Changed, planText } from "../lib/membership.ts";
import { markOf, ringPicture } from "../lib/ring-picture.ts";
import { table } from "../lib/table.ts";
import { size } from "../lib/units.ts";

export const ringCommand: CommandSpec = {
  name: "ring",
  summary: "which node owns how much, with a picture; ring force: without a majority",
  arguments: [["[verb]", "force: go on where kvctl status says that members cannot agree"]],
  options: [
    ["--lost <nodes>", "force: numbers of nodes that never come back, if any are lost"],
    ["--yes", "force: do it; without this it only shows what would move"],
    flags.timeout,
  ],
  examples: ["kvctl -e localhost:7400 ring", "kvctl -e localhost:7400 ring force --lost 2,3 --yes"],
  run: ring,
};

interface Sizes {
  readonly nodes: readonly { readonly node: number; readonly bytes: number }[];
}

async function ring(invocation: Invocation): Promise<number> {
  const [verb] = invocation.args;
  if (verb === "force") return force(invocation);
  if (verb !== undefined) throw usage(`ring ${verb} is unknown; there is ring force`);
  return withClient(invocation, async (client) => {
    const state = await askNode<RingState>(invocation, client, "ring");
    const { nodes } = await askNode<Sizes>(invocation, client, "sizes");
    const bytes = new Map(nodes.map((one) => [one.node, one.bytes]));
    await invocation.output.result({ ...state, sizes: nodes }, ringText(state, bytes));
    return exits.ok;
  });
}

function ringText(state: RingState, bytes: ReadonlyMap<number, number>): string {
  const present = state.members.filter((member) => member.state !== "left");
  const picture = ringPicture(state).map((line) => `${line.trimEnd()}\n`);
  const rows = present.map(({ id, address, dc, weight }) => {
    const owned = state.owners.filter((owners) => owners.includes(id)).length;
    const first = state.owners.filter((owners) => owners[0] === id).length;
    const mark = markOf(state.members.findIndex((member) => member.id === id));
    const held = bytes.get(id);
    return [
      mark,
      String(id),
      address,
      dc,
      String(weight),
      String(owned),
      String(first),
      held === undefined ? "-" : size(held),
    ];
  });
  const heads = ["mark", "id", "address", "dc", "weight", "partitions", "first owner of", "bytes"];
  const title = `${state.owners.length} partitions, ${state.n} copies, epoch ${state.epoch}\n`;
  return `${title}${picture.join("")}${table(heads, rows)}${balanceText(state)}`;
}

/** How far the fullest and the emptiest node of each data centre are from their fair share. */
function balanceText({ members, owners }: RingState): string {
  const staying = members.filter((member) => member.state === "member");
  const names = [...new Set(staying.map(({ dc }) => dc))].sort();
  return names
    .map((name) => {
      const inside = staying.filter(({ dc }) => dc === name);
      const owned = inside.map(({ id }) => owners.filter((row) => row.includes(id)).length);
      const weights = inside.reduce((sum, { weight }) => sum + weight, 0);
      const total = owned.reduce((sum, one) => sum + one, 0);
      const loads = owned.map((one, i) => {
        const fair = (total * (inside[i]?.weight ?? 1)) / weights;
        return fair === 0 ? 1 : one / Math.min(fair, owners.length);
      });
      const percent = (value: number): string => `${(100 * value).toFixed(1)}%`;
      const range = `${percent(Math.min(...loads))} to ${percent(Math.max(...loads))}`;
      return `${name}: each node has ${range} of its share\n`;
    })
    .join("");
}

const givesUp = [
  "without a majority nothing tells whether the lost nodes live on somewhere; what only they " +
    "have is given up, and they can never come back",
  "if they are gone for good, say it again with --yes, on one surviving node",
] as const;
const votesAnew = [
  "all nodes vote anew; none is given up",
  "if kvctl status says that members cannot agree, say it again with --yes",
] as const;

/** What only the lost nodes have is given up, so it has to be said twice. */
async function force(invocation: Invocation): Promise<number> {
  const { options, output } = invocation;
  const text = typeof options["lost"] === "string" ? options["lost"] : "";
  const lost = text.split(",").flatMap((name) => (name.trim() === "" ? [] : [name.trim()]));
  return withClient(invocation, async (client) => {
    const changes = lost.map((node) => ({ kind: "remove", node }));
    const shown = await askNode<Plan>(invocation, client, "plan", { changes });
    if (!output.json) output.note(planText(shown).trimEnd());
    if (options["yes"] !== true) {
      const [what, hint] = lost.length === 0 ? votesAnew : givesUp;
      throw usage(what, hint);
    }
    const changed = await askNode<Changed>(invocation, client, "ring-force", { lost });
    const { epoch, generation } = changed;
    const done = `generation ${generation} is in force, from epoch ${epoch} on\n`;
    await output.result(changed, done);
    return exits.ok;
  });
}
