/**
 * Refuses calls on a row bucket unless the cluster, the client and the node all speak protocol 7.
 *
 * Release 0.6.0 treats such a name as any other, and hashes the whole key. Until the switch, a node still
 * serves the reads and writes of its peers (coordinator/old-row-keys.ts), so that 0.6.0 can export and drop the bucket.
 */

import { type Failed, failed } from "../base/failure.ts";
import { isRowBucket } from "../base/rows.ts";
import type { Command } from "../commands.ts";
import type { Message } from "../messages.ts";
import { checkSupport, rowBuckets, supports } from "../ring/features.ts";
import type { RingState } from "../ring/ring-state.ts";
import { isObject, tryParseJson } from "./handler.ts";

/** The argument that names the bucket of an admin command. */
const bucketArguments: ReadonlyMap<string, string> = new Map([
  ["bucket-create", "name"],
  ["bucket-confirm", "name"],
  ["bucket-set", "name"],
  ["bucket-drop", "name"],
  ["locate", "bucket"],
  ["versions", "bucket"],
]);

/** Returns PROTOCOL_UNSUPPORTED if the command uses a row bucket, and the cluster does not support those. */
export function checkRowSupport(ring: RingState, command: Command): Failed | undefined {
  const bucket = supports(ring, rowBuckets) ? undefined : rowBucketOf(command);
  if (bucket === undefined) return undefined;
  const { code, message } = checkSupport(ring, rowBuckets, `row bucket ${JSON.stringify(bucket)}`)!;
  return failed(code, `${message}; if the protocol stays at ${ring.protocol}, run "kvctl status"`);
}

/** Refuses a command on a row bucket if the other end of a client connection speaks an older `protocol`. */
export function checkConnectionProtocol(
  protocol: number,
  command: Command,
  otherEnd: "client" | "node",
): Failed | undefined {
  const bucket = protocol >= rowBuckets.protocol ? undefined : rowBucketOf(command);
  if (bucket === undefined) return undefined;
  const problem = `row bucket ${JSON.stringify(bucket)} needs protocol ${rowBuckets.protocol}, but the ${otherEnd} speaks protocol ${protocol}`;
  const subject = otherEnd === "client" ? "the client" : "every node";
  return failed(
    "PROTOCOL_UNSUPPORTED",
    `${problem}; upgrade ${subject} to ${rowBuckets.release} or later`,
  );
}

/** Whether a peer's message has keys of a row bucket, whose tokens depend on the cluster's protocol. */
export function needsRowTokens(message: Message): boolean {
  if (message.kind === "range") return isRowBucket(message.query.bucket);
  return message.kind === "forward" && rowBucketOf(message.command) !== undefined;
}

function rowBucketOf(command: Command): string | undefined {
  const bucket = bucketOf(command);
  return typeof bucket === "string" && isRowBucket(bucket) ? bucket : undefined;
}

function bucketOf(command: Command): unknown {
  if (command.kind !== "admin") return "key" in command ? command.key.bucket : command.bucket;
  const name = bucketArguments.get(command.name);
  const args = name && tryParseJson(command.arguments);
  return name && isObject(args) ? args[name] : undefined;
}
