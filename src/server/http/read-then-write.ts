/**
 * `Everwrite-If-Digest` and `keepTtl`, with which a caller writes back a value that it has read. The
 * digest is the condition that the client's `modify` uses in an ordinary bucket. Like the version of
 * a consistent key, it changes with the key's expiry time.
 */
import type { Key } from "../../core/base/key.ts";
import { readDigestOf } from "../../core/updates/read-digest.ts";
import type { Condition } from "../../core/updates/update.ts";
import { ClusterError, invalidArgument } from "../../errors.ts";
import type { Operations } from "../requests/operations.ts";
import type { Query } from "./parameters.ts";
import { hasPreconditions } from "./preconditions.ts";
import { quote } from "./responses.ts";
import type { AuthenticatedRequest } from "./route.ts";

/** Returns undefined if the request has no Everwrite-If-Digest. */
export function digestConditionOf(
  { message: { headers }, operations }: AuthenticatedRequest,
  { bucket = "", blind }: Query,
): Condition | undefined {
  if (headers["everwrite-if-digest"] === undefined) return undefined;
  const digest = String(headers["everwrite-if-digest"]);
  if (!/^[0-9a-f]{32}$/.test(digest)) {
    const remedy = "send the Everwrite-Digest of a GET with digest=true";
    throw invalidArgument(`Everwrite-If-Digest is ${quote(digest)}; ${remedy}`);
  }
  if (operations.isConsistent(bucket))
    throw invalidArgument("a consistent bucket does not take Everwrite-If-Digest; use If-Match");
  if (blind || headers["everwrite-context"] !== undefined || hasPreconditions(headers)) {
    const others = "a context, another condition or blind=true";
    throw invalidArgument(`Everwrite-If-Digest cannot be combined with ${others}; omit one`);
  }
  return { kind: "unchanged", digest };
}

/** A write that does not name the state that it replaces could undo a concurrent change of the TTL. */
export function checkMayKeepTtl(
  { ttlMs, expiresAt }: Query,
  condition: Condition | undefined,
  context: Uint8Array | undefined,
): void {
  if (ttlMs !== undefined) throw invalidArgument("pass either ttlMs or keepTtl=true, not both");
  if (expiresAt !== undefined)
    throw invalidArgument("pass either expiresAt or keepTtl=true, not both");
  if (context !== undefined || condition?.kind === "unchanged") return;
  if (condition?.kind === "version" && condition.versions.length === 1) return;
  const remedy = "send If-Match with one tag, Everwrite-If-Digest or Everwrite-Context";
  throw invalidArgument(`keepTtl=true needs the result of a read; ${remedy}`);
}

/** Returns the key's expiry time, or undefined if it is absent and the write's condition decides. */
export async function readKeptExpiry(
  operations: Operations,
  { bucket, bytes }: Key,
  condition: Condition | undefined,
  query: Query,
): Promise<number | undefined> {
  const { result, expiresAt } = await operations.get(bucket, bytes, query);
  // This read may differ from that of the key's owner, which checks the digest again.
  if (condition?.kind === "unchanged" && condition.digest !== readDigestOf(result))
    throw new ClusterError("PRECONDITION_FAILED", "the key has changed since it was read");
  if (expiresAt !== undefined || condition !== undefined || operations.isConsistent(bucket))
    return expiresAt;
  throw new ClusterError("PRECONDITION_FAILED", "the key has no expiry to keep; pass ttlMs");
}
