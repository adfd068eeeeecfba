/** rotate-context-key: replaces the key that signs causal contexts. */

import { type CommandSpec, flags, type Invocation } from "../lib/command.ts";
import { sendAdminRequest, withClient } from "../lib/connection.ts";
import { exitCodes } from "../lib/exit.ts";

export const rotateContextKeyCommand: CommandSpec = {
  name: "rotate-context-key",
  summary: "rotate the key that signs causal contexts; the previous key stays valid",
  options: [flags.timeout],
  examples: ["kvctl -e localhost:7400 rotate-context-key"],
  run: rotateContextKey,
};

async function rotateContextKey(invocation: Invocation): Promise<number> {
  const rotated = await withClient(invocation, (client) =>
    sendAdminRequest<{ readonly number: number }>(invocation, client, "rotate-context-key"),
  );
  await invocation.output.result(rotated, `contexts are now signed with key ${rotated.number}\n`);
  if (!invocation.output.json) {
    invocation.output.note(
      "contexts signed with the previous key stay valid until the next rotation",
    );
  }
  return exitCodes.ok;
}
