/** weight: changes a node's share of the data. */

import { type CommandSpec, flags, type Invocation } from "../cli/command.ts";
import { usageError } from "../cli/exit.ts";
import { runNodeChange } from "../cluster/membership.ts";

export const weightCommand: CommandSpec = {
  name: "weight",
  summary: "change a node's share of the data",
  arguments: [
    ["<node>", "node ID or address"],
    ["<weight>", "new relative weight, above 0 and at most 100 (a node's default is 1)"],
  ],
  options: [flags.stage, flags.yes, flags.timeout],
  examples: ["kvctl -e localhost:7400 weight 3 2"],
  run: weight,
};

function weight(invocation: Invocation): Promise<number> {
  const [, text = ""] = invocation.args;
  if (!/^\d+(\.\d+)?$/.test(text)) {
    throw usageError(`weight must be a number above 0, at most 100, got ${JSON.stringify(text)}`);
  }
  return runNodeChange(invocation, "weight", { weight: Number(text) });
}
