/** rotate-context-key: replaces the key that signs causal contexts. */

import { type CommandSpec, flags, type Invocation } from "../cli/command.ts";
import { type AdminReply, printAdminReply } from "../cluster/connection.ts";

export const rotateContextKeyCommand: CommandSpec = {
  name: "rotate-context-key",
  summary: "rotate the key that signs causal contexts; the previous key stays valid",
  options: [flags.timeout],
  examples: ["kvctl -e localhost:7400 rotate-context-key"],
  run: rotateContextKey,
};

async function rotateContextKey(invocation: Invocation): Promise<void> {
  const format = (key: AdminReply<"rotate-context-key">) =>
    `contexts are now signed with key ${key.number}\n`;
  await printAdminReply(invocation, "rotate-context-key", format);
  const note = "contexts signed with the previous key stay valid until the next rotation";
  if (!invocation.output.json) invocation.output.note(note);
}
