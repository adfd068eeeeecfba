/** Looks up the names of buckets for the warnings that follow a command's result. */

import type { Client } from "../../src/client/api.ts";
import { isClusterError } from "../../src/errors.ts";
import { quote } from "../cli/bytes.ts";
import type { Invocation } from "../cli/command.ts";
import { warn } from "../cli/output.ts";
import { sendAdminRequest } from "./connection.ts";

/**
 * Lists the buckets that were created or hold data, without reading keys. The command has finished,
 * so a failure only makes the list incomplete.
 */
export async function listBuckets(invocation: Invocation, client: Client, only?: string[]) {
  try {
    const reply = await sendAdminRequest(invocation, client, "bucket-list", {
      withData: true,
      only,
    });
    return { buckets: reply.buckets, isComplete: "complete" in reply && reply.complete };
  } catch (error) {
    if (!isClusterError(error)) throw error;
    return { buckets: [], isComplete: false };
  }
}

/** An empty result is right for an unused bucket, but the name may be misspelt. */
export async function warnIfBucketIsUnknown(
  invocation: Invocation,
  client: Client,
  bucket: string,
) {
  const { buckets, isComplete } = await listBuckets(invocation, client, [bucket]);
  if (buckets.some(({ name }) => name === bucket)) return;
  const problem = `bucket ${quote(bucket)} has no settings or ${isComplete ? "" : "matching "}keys`;
  const message = `${problem}; check the name with "kvctl bucket list"`;
  warn(invocation.output, { code: "BUCKET_UNKNOWN", message, buckets: [bucket] });
}
