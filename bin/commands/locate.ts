/** locate: the replicas and fallback nodes of a key. */

import { type CommandSpec, flags } from "../lib/command.ts";
import { keyArguments, printAdminReply } from "../lib/connection.ts";

export const locateCommand: CommandSpec = {
  name: "locate",
  summary: "show the owners and fallback nodes of a key",
  arguments: [["<key>", "the key"]],
  options: [flags.bucket, flags.timeout, ...flags.encodings],
  examples: ["kvctl -e localhost:7400 locate user:42"],
  run: async (invocation) =>
    printAdminReply(invocation, "locate", locateText, await keyArguments(invocation)),
};

interface Place {
  readonly id: number;
  readonly address: string;
  readonly live: boolean;
}

interface Located {
  readonly token: string;
  readonly partition: number;
  readonly partitions: number;
  readonly owners: readonly Place[];
  readonly standIns: readonly Place[];
  readonly future: readonly Place[] | null;
}

function locateText(found: Located): string {
  const place = ({ id, address, live }: Place): string =>
    `${id} (${address}${live ? "" : ", down"})`;
  const line = (name: string, places: readonly Place[]): string =>
    places.length === 0 ? "" : `${name} ${places.map(place).join(", ")}\n`;
  return (
    `token ${found.token}…  partition ${found.partition} of ${found.partitions}\n` +
    line("  owners   ", found.owners) +
    line("  moving to", found.future ?? []) +
    line("  fallbacks", found.standIns)
  );
}
