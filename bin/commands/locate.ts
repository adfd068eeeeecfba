/** locate: the replicas and fallback nodes of a key. */

import { type CommandSpec, flags } from "../cli/command.ts";
import { adminKeyArguments, printAdminReply } from "../cluster/connection.ts";

export const locateCommand: CommandSpec = {
  name: "locate",
  summary: "show the owners and fallback nodes of a key",
  arguments: [["<key>", "the key"]],
  options: [flags.bucket, flags.timeout, ...flags.encodings],
  examples: ["kvctl -e localhost:7400 locate user:42"],
  run: async (invocation) =>
    printAdminReply(invocation, "locate", locateText, await adminKeyArguments(invocation)),
};

interface NodeInfo {
  readonly id: number;
  readonly address: string;
  readonly live: boolean;
}

interface LocateReply {
  /** The key's position on the ring. */
  readonly token: string;
  readonly partition: number;
  readonly partitions: number;
  readonly owners: readonly NodeInfo[];
  /** Fallback nodes, which store hints while an owner is down. */
  readonly standIns: readonly NodeInfo[];
  /** The owners after a pending partition move, or null if no move is pending. */
  readonly future: readonly NodeInfo[] | null;
}

function locateText(reply: LocateReply): string {
  const nodeText = ({ id, address, live }: NodeInfo): string =>
    `${id} (${address}${live ? "" : ", down"})`;
  const line = (name: string, nodes: readonly NodeInfo[]): string =>
    nodes.length === 0 ? "" : `${name} ${nodes.map(nodeText).join(", ")}\n`;
  return (
    `token ${reply.token}…  partition ${reply.partition} of ${reply.partitions}\n` +
    line("  owners   ", reply.owners) +
    line("  moving to", reply.future ?? []) +
    line("  fallbacks", reply.standIns)
  );
}
