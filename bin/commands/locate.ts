/** locate: the replicas and fallback nodes of a key. */

import { type CommandSpec, flags } from "../cli/command.ts";
import { type AdminReply, adminKeyArguments, printAdminReply } from "../cluster/connection.ts";

export const locateCommand: CommandSpec = {
  name: "locate",
  summary: "show the owners and fallback nodes of a key",
  arguments: [["<key>", "the key"]],
  options: [flags.bucket, flags.defaultBucket, flags.timeout, ...flags.encodings],
  examples: ["kvctl -e localhost:7400 locate user:42"],
  run: async (invocation) =>
    printAdminReply(invocation, "locate", locateText, await adminKeyArguments(invocation)),
};

function locateText(reply: AdminReply<"locate">): string {
  const nodeText = ({ id, address, live }: (typeof reply.owners)[number]): string =>
    `${id} (${address}${live ? "" : ", down"})`;
  const line = (name: string, nodes: typeof reply.owners): string =>
    nodes.length === 0 ? "" : `${name} ${nodes.map(nodeText).join(", ")}\n`;
  return (
    `token ${reply.token}…  partition ${reply.partition} of ${reply.partitions}\n` +
    line("  owners   ", reply.owners) +
    line("  moving to", reply.future ?? []) +
    line("  fallbacks", reply.standIns)
  );
}
