/** remove: removes a node that is permanently down. */

import { type CommandSpec, flags, type Invocation } from "../cli/command.ts";
import { usageError } from "../cli/exit.ts";
import { runNodeChange } from "../cluster/membership.ts";

export const removeCommand: CommandSpec = {
  name: "remove",
  summary: "remove a node that is permanently down",
  arguments: [["<node>", "node ID or address"]],
  options: [
    [
      "--accept-loss",
      "give the node's partitions to other nodes at once, even if acknowledged writes are lost; the node must have stopped",
    ],
    flags.stage,
    flags.yes,
    flags.timeout,
  ],
  examples: ["kvctl -e localhost:7400 remove 3", "kvctl -e localhost:7400 remove 3 --accept-loss"],
  run: remove,
};

function remove(invocation: Invocation) {
  const { acceptLoss, stage } = invocation.options;
  if (acceptLoss && stage)
    throw usageError("a removal with --accept-loss cannot be staged", "omit one of the options");
  return runNodeChange(invocation, "remove", acceptLoss ? { acceptLoss } : {});
}
