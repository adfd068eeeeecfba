/** Recognises Redis buckets, and explains how to change an existing bucket's kind or settings. */

import type { Client } from "../../src/client/api.ts";
import { isClusterError } from "../../src/errors.ts";
import type { BucketRecord } from "../../src/index.ts";
import type { warn } from "../cli/output.ts";
import { formatTtl } from "../cli/units.ts";

export function isRedisBucket(name: unknown): boolean {
  return /^redis(\d|1[0-5])$/.test(String(name));
}

/** Returns the options of `kvctl bucket create` that give a bucket these settings. */
export function creationFlags({ consistent, resolver, r, w, ttlMs }: BucketRecord): string[] {
  return [
    consistent && "--consistent",
    resolver !== "siblings" && `--resolver ${resolver}`,
    r > 0 && `--r ${r}`,
    w > 0 && `--w ${w}`,
    ttlMs > 0 && `--ttl ${formatTtl(ttlMs)}`,
  ].filter((flag) => typeof flag === "string");
}

/** Returns the remedy for BUCKET_EXISTS. `existing` is undefined if the bucket has only keys. */
export function changeBucketHint(
  existing: BucketRecord | undefined,
  wanted: { readonly consistent?: unknown; readonly home?: unknown },
): string {
  const isSameKind = Boolean(existing?.consistent) === Boolean(wanted.consistent);
  if (isSameKind && (wanted.home ?? existing?.home) === existing?.home)
    return 'change it with "kvctl bucket set"';
  return (
    "consistency and home cannot be changed; to keep the name and the keys, stop the writers and run " +
    '"kvctl export --bucket NAME", "kvctl bucket drop NAME", this command and "kvctl import FILE --bucket NAME"'
  );
}

/** The warning for a creation that resolved with `degraded: true`. */
export function unconfirmedBucketWarning(name: string): Parameters<typeof warn>[1] {
  const problem = `the node knows bucket ${JSON.stringify(name)}, but reached no majority of the voters`;
  const message = `${problem}, so the bucket may have been changed or dropped; repeat the command when "kvctl status" shows a majority`;
  return { code: "BUCKET_UNCONFIRMED", message, buckets: [name] };
}

/** Creates a bucket. A BUCKET_EXISTS error gets the remedy that applies to the existing bucket. */
export async function createBucketWithHint(
  client: Client,
  ...args: Parameters<Client["createBucket"]>
): Promise<void> {
  const [name, wanted = {}, options] = args;
  try {
    await client.createBucket(...args);
  } catch (error) {
    if (!isClusterError(error, "BUCKET_EXISTS")) throw error;
    const existing = (await client.buckets({ timeoutMs: options?.timeoutMs })).find(
      (bucket) => bucket.name === name,
    );
    throw Object.assign(error, { hint: changeBucketHint(existing, wanted) });
  }
}
