/**
 * `Everwrite-If-Digest`, `keepTtl` and reservations, with which a caller writes back a value that it has
 * read. The digest is the condition that the client's `modify` uses in an ordinary bucket. Like the
 * version of a consistent key, it changes with the key's expiry time.
 */
import { randomInt } from "node:crypto";
import { ClusterError, invalidArgument } from "../../errors.ts";
import type { Key } from "../../model/base/key.ts";
import { reservationMsMax } from "../../model/base/limits.ts";
import { readDigestOf } from "../../model/updates/read-digest.ts";
import type { Condition } from "../../model/updates/update.ts";
import type { Reservation } from "../../protocol/commands.ts";
import type { Operations, Patch, Write } from "../requests/operations.ts";
import { type Query, reservationIdMax } from "./parameters.ts";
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

/** Returns the reservation that a GET asks for, if any. */
export function reservationOf({ reservation, reserveMs }: Query): Reservation | undefined {
  if (reservation === undefined && reserveMs === undefined) return undefined;
  if (reservation === undefined || reserveMs === undefined)
    throw invalidArgument("a read takes reservation and reserveMs together; pass both or neither");
  return { id: reservation, durationMs: reserveMs, ageMs: 0 };
}

/**
 * Patches an ordinary key that still has `digest`. The protocol has no patch with that condition, so
 * this node compares the digest, and the key's owner delays other writes until the patch arrives.
 */
export async function patchIfUnchanged(
  operations: Operations,
  patch: Patch,
  digest: string,
  query: Query,
): ReturnType<Operations["patch"]> {
  const id = query.reservation ?? randomInt(1, reservationIdMax);
  const reserve = (durationMs: number) =>
    operations.get(patch.key.bucket, patch.key.bytes, query, { id, durationMs, ageMs: 0 });
  const { result } = await reserve(reservationMsMax);
  if (readDigestOf(result) === digest)
    return operations.patch({ ...patch, condition: undefined }, { ...query, reservation: id });
  // The reservation expires if its cancellation fails.
  await reserve(0).catch(() => undefined);
  throw keyChanged();
}

function keyChanged(): ClusterError {
  return new ClusterError("PRECONDITION_FAILED", "the key has changed since it was read");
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

/** Returns the key's expiry time and its TTL record. The time is undefined if the key is absent and the write's condition decides. */
export async function readKeptExpiry(
  operations: Operations,
  { bucket, bytes }: Key,
  condition: Condition | undefined,
  query: Query,
): Promise<Pick<Write, "expiresAt" | "ttlRecord">> {
  const { result, expiresAt } = await operations.get(bucket, bytes, query);
  // This read may differ from that of the key's owner, which checks the digest again.
  if (condition?.kind === "unchanged" && condition.digest !== readDigestOf(result))
    throw keyChanged();
  if (expiresAt !== undefined || condition !== undefined || operations.isConsistent(bucket))
    return { expiresAt, ttlRecord: result.ttlRecord };
  throw new ClusterError("PRECONDITION_FAILED", "the key has no expiry to keep; pass ttlMs");
}
