/** Implements `clear`: deletes the keys of a scan in batches, so that memory use is bounded. */
import type { Key } from "../core/base/key.ts";
import { ClusterError, isClusterError } from "../errors.ts";

/** Returns the number of keys deleted. After a failure, it waits for the deletes in flight. */
export async function deleteScannedKeys(
  keys: AsyncIterable<Key>,
  batchSize: number,
  deleteKey: (key: Key) => Promise<{ readonly degraded?: boolean | undefined }>,
): Promise<number> {
  const batch: Key[] = [];
  let deleted = 0;
  let mayBeApplied = false;
  const flush = async (): Promise<void> => {
    const results = await Promise.allSettled(batch.splice(0).map(deleteKey));
    const errors = results.flatMap((one): unknown[] =>
      one.status === "rejected" ? [one.reason] : [],
    );
    deleted += results.length - errors.length;
    mayBeApplied = deleted > 0 || errors.some((one) => isClusterError(one) && one.applied !== "no");
    if (errors.length > 0) throw errors[0];
    // The count cannot report a degraded delete, and the scan has shown that the key exists.
    if (results.some((one) => one.status === "fulfilled" && one.value.degraded)) {
      const problem =
        "too few owners of a key replied, or its siblings are too large to merge, so its value may return";
      throw new ClusterError("QUORUM_UNAVAILABLE", problem);
    }
  };
  try {
    for await (const key of keys) if (batch.push(key) === batchSize) await flush();
    await flush();
    return deleted;
  } catch (cause) {
    if (!mayBeApplied || !isClusterError(cause)) throw cause;
    const message = `clear stopped after ${deleted} keys: ${cause.message}; call it again to finish`;
    throw new ClusterError(cause.code, message, { applied: "maybe", cause });
  }
}
