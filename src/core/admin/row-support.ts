/**
 * Refuses a client's call on a row bucket before the cluster has switched to protocol 7.
 *
 * Until then, such a name is an ordinary name to nodes of 0.6.0, which hash the whole key. Requests from
 * peers are not refused: they carry their tokens, and 0.6.0 needs them to export and drop the bucket.
 */

import { type Failed, failed } from "../base/failure.ts";
import { isRowBucket } from "../base/rows.ts";
import type { Command } from "../commands.ts";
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
