/** Handles `GET /v1/kv`: fills one page of keys from consecutive partitions. */

import { performance } from "../../../native-free-engine/base/real-timers.ts";
import { deadlineAfter } from "../../client/input.ts";
import { deadlineMsDefault } from "../../core/base/limits.ts";
import { decryptCursor, encryptCursor } from "../requests/list-cursor.ts";
import { type Backend, execute } from "./backend.ts";
import { listLimitDefault, type Query } from "./parameters.ts";
import { percentEncode } from "./percent-encoding.ts";
import { jsonResponse } from "./responses.ts";
import type { AuthenticatedRequest, HttpResponse } from "./route.ts";

export async function listKeys(
  backend: Backend,
  { caller }: AuthenticatedRequest,
  query: Query,
): Promise<HttpResponse> {
  const { bucket = "", prefix = new Uint8Array(0), cursor } = query;
  const { limit = listLimitDefault, timeoutMs = deadlineMsDefault } = query;
  const scope = { bucket, prefix };
  const { activeKeys } = backend.contextKeys;
  const partitions = backend.ring().owners.length;
  const remainingMs = deadlineAfter(timeoutMs);
  // Return a short page after half the timeout, so that a rare prefix still makes progress.
  const stopAt = performance.now() + timeoutMs / 2;
  let { partition, after } =
    cursor === undefined
      ? { partition: 0, after: undefined }
      : decryptCursor(cursor, scope, activeKeys);
  const keys: string[] = [];
  do {
    const { result } = await execute(backend, caller, {
      kind: "scan",
      partition,
      after,
      limit: limit - keys.length,
      bucket,
      prefix,
      deadlineMs: Math.round(remainingMs()),
    });
    for (const { key } of result.entries) keys.push(percentEncode(key.bytes));
    after = result.next;
    if (after === undefined) partition += 1;
  } while (partition < partitions && keys.length < limit && performance.now() < stopAt);
  const next =
    partition < partitions ? encryptCursor({ partition, after }, scope, activeKeys) : null;
  return jsonResponse({ keys, next });
}
