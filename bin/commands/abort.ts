/** abort: cancels staged changes and unfinished transfers. */

import { type CommandSpec, flags } from "../cli/command.ts";
import { runMembershipChange } from "../cluster/membership.ts";

export const abortCommand: CommandSpec = {
  name: "abort",
  summary: "cancel staged membership changes and unfinished partition moves",
  options: [flags.yes, flags.timeout],
  examples: ["kvctl -e localhost:7400 abort"],
  run: (invocation) =>
    runMembershipChange(invocation, {
      confirmationPrompt: "cancel staged changes and unfinished moves?",
      planArgs: undefined,
      name: "abort",
      args: () => ({}),
      formatResult: ({ epoch }) => `aborted in epoch ${epoch}; completed moves are not reverted\n`,
    }),
};
