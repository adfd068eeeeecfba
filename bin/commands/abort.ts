/** abort: cancels staged changes and unfinished transfers. */

import { type CommandSpec, flags, type Invocation } from "../lib/command.ts";
import { change } from "../lib/membership.ts";

export const abortCommand: CommandSpec = {
  name: "abort",
  summary: "take back what is staged, and all that has not moved yet",
  options: [flags.yes, flags.timeout],
  examples: ["kvctl -e localhost:7400 abort"],
  run: abort,
};

function abort(invocation: Invocation): Promise<number> {
  return change(invocation, {
    question: "take back what is staged, and what has not moved yet?",
    planned: undefined,
    name: "abort",
    args: () => ({}),
    done: ({ epoch }) => `taken back, in epoch ${epoch}; partitions that moved stay moved\n`,
  });
}
