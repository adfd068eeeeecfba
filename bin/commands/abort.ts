/** abort: cancels staged changes and unfinished transfers. */

import { type CommandSpec, flags, type Invocation } from "../lib/command.ts";
import { change } from "../lib/membership.ts";

export const abortCommand: CommandSpec = {
  name: "abort",
  summary: "cancel staged membership changes and unfinished moves",
  options: [flags.yes, flags.timeout],
  examples: ["kvctl -e localhost:7400 abort"],
  run: abort,
};

function abort(invocation: Invocation): Promise<number> {
  return change(invocation, {
    question: "cancel staged changes and unfinished moves?",
    planned: undefined,
    name: "abort",
    args: () => ({}),
    done: ({ epoch }) => `aborted in epoch ${epoch}; completed moves are not reverted\n`,
  });
}
