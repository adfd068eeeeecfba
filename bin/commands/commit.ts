/** commit: applies the staged membership changes. */

import { type CommandSpec, flags, type Invocation } from "../lib/command.ts";
import { change, movingText } from "../lib/membership.ts";

export const commitCommand: CommandSpec = {
  name: "commit",
  summary: "do what is staged, all of it in one epoch",
  options: [["--plan <id>", "only if the plan is still this one"], flags.yes, flags.timeout],
  examples: ["kvctl -e localhost:7400 commit --plan 3f2a9c1b"],
  run: commit,
};

function commit(invocation: Invocation): Promise<number> {
  const { options } = invocation;
  return change(invocation, {
    question: "commit this plan?",
    planned: {},
    name: "commit",
    // What others have staged since is not committed unseen.
    args: (shown) => ({ plan: options["plan"] ?? shown?.id }),
    done: (changed, copies) => movingText("committed", changed, copies),
  });
}
