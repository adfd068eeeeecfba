/** The shared flow of membership commands: preview the plan, confirm, then apply. */

import { createInterface } from "node:readline";
import type { Plan } from "../../src/index.ts";
import type { Invocation } from "./command.ts";
import { askNode, withClient } from "./connection.ts";
import { exits } from "./exit.ts";
import { table } from "./table.ts";
import { plural, size } from "./units.ts";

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
    question: stage ? "stage this change?" : "apply this change?",
    planned: { changes: [{ kind, node, ...more }] },
    name: kind,
    args: () => ({ node, stage, ...more }),
    done: (changed, copies) => (stage ? stagedText(changed) : movingText("done", changed, copies)),
  });
}

interface Wanted {
  readonly question: string;
  /** Arguments of the `plan` request for the preview, or undefined to skip the preview. */
  readonly planned: object | undefined;
  readonly name: string;
  args(shown: Plan | undefined): object;
  /** `copies` is the number of replica transfers in the previewed plan. */
  done(changed: Changed, copies: number): string;
}

export async function change(invocation: Invocation, wanted: Wanted): Promise<number> {
  const { output } = invocation;
  const { planned, name } = wanted;
  return withClient(invocation, async (client) => {
    const shown = planned && (await askNode<Plan>(invocation, client, "plan", planned));
    // An empty plan needs no preview or prompt; the server replies with NOTHING_STAGED.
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

/** Prompts only if stdin is a terminal and neither --yes nor --json is set. */
async function answerTo({ options, output }: Invocation, question: string): Promise<Answer> {
  const { stdin, stderr } = process;
  if (options["yes"] === true || output.json || stdin.isTTY !== true) return "yes";
  return ask(question, { input: stdin, output: stderr });
}

/**
 * Reports the plan's transfer count rather than the reply's `moves`. A removed owner is replaced
 * immediately, so its successor rebuilds without a pending move.
 */
export function movingText(done: string, { epoch }: Changed, copies: number): string {
  if (copies === 0) return `${done} in epoch ${epoch}; no data moves\n`;
  const count = plural(copies, "copy", "copies");
  return `${done} in epoch ${epoch}; transferring ${count}, see kvctl transfers\n`;
}

function stagedText({ staged }: Changed): string {
  const beside = staged < 2 ? "" : ` with ${plural(staged - 1, "other change")}`;
  return `staged${beside}; review with kvctl plan, then run kvctl commit\n`;
}

/** Formats a plan: the changes, the required transfers and the resulting ownership. */

export function planText(plan: Plan): string {
  const { id, epoch, changes, moves, copies, copiesMin, bytes, balance, warnings } = plan;
  const addresses = new Map(balance.map(({ node, address }) => [node, address]));
  const named = (node: number): string =>
    `node ${node} (${addresses.get(node) ?? "address unknown"})`;
  const lines = changes.map((change) => {
    if (change.kind === "weight") return `  ${named(change.node)} gets weight ${change.weight}`;
    if (change.kind === "leave") return `  ${named(change.node)} leaves`;
    if (change.kind === "remove") return `  ${named(change.node)} is removed`;
    const { node, replaces } = change;
    const how = replaces === undefined ? "joins" : `replaces node ${replaces}`;
    return `  ${named(node)} ${how}`;
  });
  const about = bytes === null ? "" : `, about ${size(bytes)}`;
  const coming = moves.filter(({ from, to }) => to.some((node) => !from.includes(node))).length;
  const moved =
    copies === 0
      ? "no data moves"
      : `${plural(copies, "replica")} of ${plural(coming, "partition")} to transfer` +
        ` (lower bound ${copiesMin})${about}`;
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

type Answer = "yes" | "no" | "interrupted";

interface Terminal {
  readonly input: NodeJS.ReadableStream;
  readonly output: NodeJS.WritableStream;
}

/** Accepts "y" or "yes"; any other input means no. */
export function ask(question: string, { input, output }: Terminal): Promise<Answer> {
  const terminal = createInterface({ input, output });
  return new Promise((resolve) => {
    let answer: Answer | undefined;
    terminal.once("SIGINT", () => {
      answer = "interrupted";
      terminal.close();
    });
    // Ctrl-D also closes the interface.
    terminal.once("close", () => {
      // End the prompt line, because the user did not press Enter.
      if (answer !== "yes" && answer !== "no") output.write("\n");
      resolve(answer ?? "no");
    });
    terminal.question(`${question} [y/N] `, (text) => {
      answer = /^y(es)?$/i.test(text.trim()) ? "yes" : "no";
      terminal.close();
    });
  });
}
