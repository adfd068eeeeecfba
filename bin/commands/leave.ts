/** leave: decommissions a live node. */

import { type CommandSpec, flags } from "../cli/command.ts";
import { runNodeChange } from "../cluster/membership.ts";

export const leaveCommand: CommandSpec = {
  name: "leave",
  summary: "decommission a live node after transferring its data",
  arguments: [["<node>", "node ID or address"]],
  options: [flags.stage, flags.yes, flags.timeout],
  examples: ["kvctl -e localhost:7400 leave 3"],
  run: (invocation) => runNodeChange(invocation, "leave"),
};
