/** versions: the versions of a key on each replica. */

import type { DescribedVersions } from "../../src/index.ts";
import { show } from "../lib/bytes.ts";
import { type CommandSpec, flags } from "../lib/command.ts";
import { keyArguments, printAdminReply } from "../lib/connection.ts";
import { count } from "../lib/units.ts";

export const versionsCommand: CommandSpec = {
  name: "versions",
  summary: "show the version vector, dots and siblings of a key on each replica",
  arguments: [["<key>", "the key"]],
  options: [flags.bucket, flags.timeout, ...flags.encodings],
  examples: ["kvctl -e localhost:7400 versions cart:7"],
  run: async (invocation) =>
    printAdminReply(invocation, "versions", versionsText, await keyArguments(invocation)),
};

interface Versions {
  readonly partition: number;
  readonly owners: readonly number[];
  readonly replicas: readonly {
    readonly node: number;
    readonly isOwner: boolean;
    readonly standing: string;
    readonly versions: DescribedVersions;
  }[];
}

function versionsText(found: Versions): string {
  const lines = [`partition ${found.partition}, owners ${found.owners.join(", ")}`];
  for (const { node, isOwner, standing, versions: held } of found.replicas) {
    if (!isOwner && held.siblings.length === 0 && held.vector.length === 0) continue;
    const role = isOwner ? standing : "stand-in";
    lines.push(`node ${node} (${role})  vector ${pairs(held.vector)}${extra(held)}`);
    if (held.isTombstone) lines.push("  deleted");
    for (const { dot, time, bytes, head, expiresAt } of held.siblings) {
      const until = expiresAt === 0 ? "" : `  expires ${new Date(expiresAt).toISOString()}`;
      const value = show(Buffer.from(head, "hex"));
      const cut = bytes > head.length / 2 ? "…" : "";
      const when = new Date(time).toISOString();
      lines.push(`  ${pairs([dot])}  ${when}  ${count(bytes)} B  ${value}${cut}${until}`);
    }
  }
  return `${lines.join("\n")}\n`;
}

function pairs(events: readonly (readonly [string, number])[]): string {
  return `[${events.map(([actor, counter]) => `${actor}:${counter}`).join(" ")}]`;
}

function extra({ dots }: DescribedVersions): string {
  return dots.length === 0 ? "" : `  and ${pairs(dots)}`;
}
