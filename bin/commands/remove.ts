/** remove: removes a node that is permanently down. */

import { type CommandSpec, flags } from "../cli/command.ts";
import { runNodeChange } from "../cluster/membership.ts";

export const removeCommand: CommandSpec = {
  name: "remove",
  summary: "remove a node that is permanently down",
  arguments: [["<node>", "node ID or address"]],
  options: [flags.stage, flags.yes, flags.timeout],
  examples: ["kvctl -e localhost:7400 remove 3"],
  run: (invocation) => runNodeChange(invocation, "remove"),
};
