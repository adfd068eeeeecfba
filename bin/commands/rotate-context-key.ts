/** rotate-context-key: contexts get a new key; those that the last one sealed are still taken. */

import { type CommandSpec, flags, type Invocation } from "../lib/command.ts";
import { askNode, withClient } from "../lib/connection.ts";
import { exits } from "../lib/exit.ts";

export const rotateContextKeyCommand: CommandSpec = {
  name: "rotate-context-key",
  summary: "seal contexts with a new key from now on; those of the last one are still taken",
  options: [flags.timeout],
  examples: ["kvctl -e localhost:7400 rotate-context-key"],
  run: rotateContextKey,
};

async function rotateContextKey(invocation: Invocation): Promise<number> {
  const rotated = await withClient(invocation, (client) =>
    askNode<{ readonly number: number }>(invocation, client, "rotate-context-key"),
  );
  await invocation.output.result(rotated, `contexts are sealed with key ${rotated.number} now\n`);
  if (!invocation.output.json) {
    invocation.output.note(
      "contexts that were read before are taken until the key is rotated once more",
    );
  }
  return exits.ok;
}
