/** clear() and hasMany(), run in chunks over one snapshot to avoid blocking the event loop. */
import type { BytesInput, Engine, Range, Snapshot } from "../api.ts";

const keysPerChunk = 1000;

export interface ClearRangeOptions extends Range {
  readonly reverse?: boolean | undefined;
  readonly limit?: number | undefined;
  readonly snapshot?: Snapshot | undefined;
}

/** Deletes the keys in the range at call time. Concurrent writes may or may not survive. */
export async function clearRange(engine: Engine, range: ClearRangeOptions): Promise<void> {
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
export function hasMany(
  engine: Engine,
  keys: readonly BytesInput[],
  callerSnapshot: Snapshot | undefined,
): Promise<boolean[]> {
  if (keys.length <= keysPerChunk) return hasChunk(engine, keys, callerSnapshot);
  return hasManyInChunks(engine, keys, callerSnapshot);
}

async function hasManyInChunks(
  engine: Engine,
  keys: readonly BytesInput[],
  callerSnapshot: Snapshot | undefined,
): Promise<boolean[]> {
  const ownSnapshot = callerSnapshot === undefined ? engine.snapshot() : undefined;
  try {
    const found: boolean[] = [];
    for (let at = 0; at < keys.length; at += keysPerChunk) {
      const chunk = keys.slice(at, at + keysPerChunk);
      for (const exists of await hasChunk(engine, chunk, callerSnapshot ?? ownSnapshot))
        found.push(exists);
    }
    return found;
  } finally {
    await ownSnapshot?.close();
  }
}

/** All lookups start in the same tick, so they see the same state. */
function hasChunk(
  engine: Engine,
  keys: readonly BytesInput[],
  snapshot: Snapshot | undefined,
): Promise<boolean[]> {
  return Promise.all(keys.map((key) => engine.has(key, { snapshot })));
}
