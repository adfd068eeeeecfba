/** clear() and hasMany(), run in chunks over one snapshot to avoid blocking the event loop. */
import type { BytesInput, Engine, ScanOptions, Snapshot } from "../api.ts";

const keysPerChunk = 1000;

/** Deletes the keys in the range at call time. Concurrent writes may or may not survive. */
export async function clearRange(engine: Engine, range: ScanOptions): Promise<void> {
  const scan = engine.scan({ ...range, values: false });
  try {
    for (;;) {
      const pairs = await scan.nextMany(keysPerChunk);
      if (pairs.length > 0) await engine.batch(pairs.map(([key]) => ({ type: "del", key })));
      if (pairs.length < keysPerChunk) return;
    }
  } finally {
    await scan.close();
  }
}

/** Checks which keys exist at call time, without returning their values. */
export async function hasMany(
  engine: Engine,
  keys: readonly BytesInput[],
  callerSnapshot: Snapshot | undefined,
): Promise<boolean[]> {
  // The lookups of one chunk start in the same tick, so they see the same state without a snapshot.
  const needsSnapshot = callerSnapshot === undefined && keys.length > keysPerChunk;
  const snapshot = needsSnapshot ? engine.snapshot() : callerSnapshot;
  try {
    const found: boolean[] = [];
    for (let at = 0; at < keys.length; at += keysPerChunk) {
      const chunk = keys.slice(at, at + keysPerChunk);
      found.push(...(await Promise.all(chunk.map((key) => engine.has(key, { snapshot })))));
    }
    return found;
  } finally {
    if (needsSnapshot) await snapshot?.close();
  }
}
