/** Changes of membership: each is shown before it is made, and a person is asked. */

import { createInterface } from "node:readline";
import type { Plan } from "../../src/index.ts";
import type { Invocation } from "./command.ts";
import { askNode, withClient } from "./connection.ts";
import { exits } from "./exit.ts";
import { table } from "./table.ts";
import { plural, size } from "./units.ts";

/** What a node answers once a change is in force. */
export interface Changed {
  readonly epoch: number;
  readonly generation: number;
  readonly moves: number;
  readonly staged: number;
}

export function changeOf(invocation: Invocation, kind: string, more: object = {}): Promise<number> {
  const { options, args } = invocation;
  const [node] = args;
  const stage = options["stage"] === true;
  return change(invocation, {
    question: stage ? "stage this?" : "do this?",
    planned: { changes: [{ kind, node, ...more }] },
    name: kind,
    args: () => ({ node, stage, ...more }),
    done: (changed, copies) => (stage ? stagedText(changed) : movingText("done", changed, copies)),
  });
}

interface Wanted {
  readonly question: string;
  /** Arguments of the plan to show first; undefined: there is none to show. */
  readonly planned: object | undefined;
  readonly name: string;
  args(shown: Plan | undefined): object;
  /** `copies`: to be sent by the plan that was shown. */
  done(changed: Changed, copies: number): string;
}

export async function change(invocation: Invocation, wanted: Wanted): Promise<number> {
  const { output } = invocation;
  const { planned, name } = wanted;
  return withClient(invocation, async (client) => {
    const shown = planned && (await askNode<Plan>(invocation, client, "plan", planned));
    // Where nothing is staged there is nothing to show or to ask: the node says so.
    const isEmpty = shown?.changes.length === 0;
    if (shown !== undefined && !isEmpty && !output.json) output.note(planText(shown).trimEnd());
    const answer = isEmpty ? "yes" : await answerTo(invocation, wanted.question);
    if (answer === "interrupted") return exits.interrupted;
    if (answer === "no") {
      output.note("nothing was changed");
      return exits.ok;
    }
    const args = wanted.args(shown);
    const changed = await askNode<Changed>(invocation, client, name, args);
    await output.result(changed, wanted.done(changed, shown?.copies ?? 0));
    return exits.ok;
  });
}

/** Only a person at a terminal is asked: a script has said what it wants. */
async function answerTo({ options, output }: Invocation, question: string): Promise<Answer> {
  const { stdin, stderr } = process;
  if (options["yes"] === true || output.json || stdin.isTTY !== true) return "yes";
  return ask(question, { input: stdin, output: stderr });
}

/** Where an owner is gone its place is taken at once, and no move is left: it fills as an owner. */
export function movingText(done: string, { epoch }: Changed, copies: number): string {
  if (copies === 0) return `${done}, in epoch ${epoch}; no data moves\n`;
  const count = plural(copies, "copy", "copies");
  return `${done}, in epoch ${epoch}; ${count} on the way: kvctl transfers shows how far\n`;
}

function stagedText({ staged }: Changed): string {
  const beside = staged < 2 ? "" : `, beside ${plural(staged - 1, "other change")}`;
  return `staged${beside}: kvctl plan shows what a commit would do\n`;
}

/** A plan as people read it: what changes, what moves for it, and who holds how much after it. */

export function planText(plan: Plan): string {
  const { id, epoch, changes, moves, copies, copiesMin, bytes, balance, warnings } = plan;
  const addresses = new Map(balance.map(({ node, address }) => [node, address]));
  const named = (node: number): string => `node ${node} (${addresses.get(node) ?? "gone"})`;
  const lines = changes.map((change) => {
    if (change.kind === "weight") return `  ${named(change.node)} gets weight ${change.weight}`;
    if (change.kind === "leave") return `  ${named(change.node)} leaves`;
    if (change.kind === "remove") return `  ${named(change.node)} is struck out`;
    const { node, replaces } = change;
    const how = replaces === undefined ? "joins" : `takes the place of node ${replaces}`;
    return `  ${named(node)} ${how}`;
  });
  const about = bytes === null ? "" : `, about ${size(bytes)}`;
  const coming = moves.filter(({ from, to }) => to.some((node) => !from.includes(node))).length;
  const moved =
    copies === 0
      ? "no data moves"
      : `${plural(copies, "copy", "copies")} of ${plural(coming, "partition")} move` +
        ` (no plan could do with fewer than ${copiesMin})${about}`;
  const rows = balance.map(({ node, address, dc, weight, state, before, after }) => [
    String(node),
    address,
    dc,
    String(weight),
    state,
    String(before),
    String(after),
    signed(after - before),
  ]);
  const heads = ["id", "address", "dc", "weight", "state", "owns", "will own", "change"];
  return [
    `plan ${id} at epoch ${epoch}\n`,
    ...lines.map((line) => `${line}\n`),
    `${moved}\n`,
    table(heads, rows),
    ...warnings.map((warning) => `! ${warning}\n`),
  ].join("");
}

function signed(value: number): string {
  if (value === 0) return "-";
  return value > 0 ? `+${value}` : String(value);
}

/** A question to the person at the terminal, who may also end it with Ctrl-C or Ctrl-D. */

type Answer = "yes" | "no" | "interrupted";

interface Terminal {
  readonly input: NodeJS.ReadableStream;
  readonly output: NodeJS.WritableStream;
}

/** Anything but y or yes is a no. */
export function ask(question: string, { input, output }: Terminal): Promise<Answer> {
  const terminal = createInterface({ input, output });
  return new Promise((resolve) => {
    let answer: Answer | undefined;
    terminal.once("SIGINT", () => {
      answer = "interrupted";
      terminal.close();
    });
    // Ctrl-D closes it, too.
    terminal.once("close", () => {
      // The cursor still stands behind the question.
      if (answer !== "yes" && answer !== "no") output.write("\n");
      resolve(answer ?? "no");
    });
    terminal.question(`${question} [y/N] `, (text) => {
      answer = /^y(es)?$/i.test(text.trim()) ? "yes" : "no";
      terminal.close();
    });
  });
}
