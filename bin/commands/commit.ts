/** commit: applies the staged membership changes. */

import { type CommandSpec, flags } from "../cli/command.ts";
import { appliedChangeText, runMembershipChange } from "../cluster/membership.ts";

export const commitCommand: CommandSpec = {
  name: "commit",
  summary: "apply all staged membership changes in one epoch",
  options: [["--plan <id>", "fail unless the current plan has this ID"], flags.yes, flags.timeout],
  examples: ["kvctl -e localhost:7400 commit --plan 3f2a9c1b"],
  run: (invocation) =>
    runMembershipChange(invocation, {
      confirmationPrompt: "commit this plan?",
      planArgs: {},
      name: "commit",
      // The plan ID makes the commit fail if more changes were staged after the preview.
      args: (preview) => ({ plan: invocation.options["plan"] ?? preview?.id }),
      formatResult: (changed, copies) => appliedChangeText("committed", changed, copies),
    }),
};
