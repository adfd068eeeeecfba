/** versions: the versions of a key on each replica. */

import { escapeBytes } from "../cli/bytes.ts";
import { type CommandSpec, flags } from "../cli/command.ts";
import { count } from "../cli/units.ts";
import { type AdminReply, adminKeyArguments, printAdminReply } from "../cluster/connection.ts";

export const versionsCommand: CommandSpec = {
  name: "versions",
  summary: "show the version vector, dots and siblings of a key on each replica",
  arguments: [["<key>", "the key"]],
  options: [flags.bucket, flags.defaultBucket, flags.timeout, ...flags.encodings],
  examples: ["kvctl -e localhost:7400 versions cart:7"],
  run: async (invocation) =>
    printAdminReply(invocation, "versions", versionsText, await adminKeyArguments(invocation)),
};

function versionsText(reply: AdminReply<"versions">): string {
  const lines = [`partition ${reply.partition}, owners ${reply.owners.join(", ")}`];
  for (const replica of reply.replicas) {
    if ("failure" in replica) {
      lines.push(`node ${replica.node}  read failed: ${replica.failure}`);
      continue;
    }
    const { node, isOwner, standing, versions } = replica;
    if (!isOwner && versions.siblings.length === 0 && versions.vector.length === 0) continue;
    const role = isOwner ? standing : "fallback";
    const extraDots = versions.dots.length === 0 ? "" : `  and ${formatDots(versions.dots)}`;
    lines.push(`node ${node} (${role})  vector ${formatDots(versions.vector)}${extraDots}`);
    if (versions.isTombstone) lines.push("  deleted");
    for (const { dot, time, bytes, head, expiresAt, field, role: kind } of versions.siblings) {
      const until = expiresAt === 0 ? "" : `  expires ${new Date(expiresAt).toISOString()}`;
      const value = escapeBytes(Buffer.from(head, "hex"));
      const ellipsis = bytes > head.length / 2 ? "…" : "";
      const when = new Date(time).toISOString();
      const name = field === undefined ? "" : `field ${escapeBytes(Buffer.from(field))}: `;
      // Every ordinary `set` stores the role "overwrite", so printing it would say nothing.
      const note = kind === undefined || kind === "overwrite" ? "" : `  (${kind})`;
      const content = `${name}${value}${ellipsis}${note}`;
      lines.push(`  ${formatDots([dot])}  ${when}  ${count(bytes)} B  ${content}${until}`);
    }
  }
  return `${lines.join("\n")}\n`;
}

function formatDots(events: readonly (readonly [string, number])[]): string {
  return `[${events.map(([actor, counter]) => `${actor}:${counter}`).join(" ")}]`;
}
