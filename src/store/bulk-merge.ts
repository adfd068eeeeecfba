/**
 * Merges a sorted page of a partition transfer. One keys-only scan of the page's range finds the
 * keys that this node lacks, which are then written without a read each.
 */

import { compare } from "../../native-free-engine/base/bytes.ts";
import type { Engine } from "../../native-free-engine/index.ts";
import { readU32BE } from "../core/base/bytes.ts";
import type { Key } from "../core/base/key.ts";
import type { Entry } from "../core/versions/versions.ts";
import { encodeRecordKey, selfTarget } from "./keyspace.ts";
import type { RecordStore } from "./record-store.ts";

/** True if the key is known to have no data record. False means that it must be read. */
export type IsAbsent = (key: Key) => boolean;

/**
 * Calls `merge` with a test for absent keys, which is valid only during that call. The caller must
 * still queue behind a key's running writes.
 */
export async function withAbsentKeys(
  { engine, records }: { readonly engine: Engine; readonly records: RecordStore },
  entries: readonly Entry[],
  merge: (isAbsent: IsAbsent) => void,
): Promise<void> {
  // The scan misses a write that completes after it starts.
  const written = records.watchCompletedKeys();
  try {
    // After a read error, each key gets its own read, which reports the error if it recurs.
    const isAbsent = await scanForAbsentKeys(engine, entries).catch((): IsAbsent => () => false);
    merge((key) => !written.tokens.has(key.low) && isAbsent(key));
  } finally {
    written.stop();
  }
}

async function scanForAbsentKeys(engine: Engine, entries: readonly Entry[]): Promise<IsAbsent> {
  const [first, last] = [entries[0]?.key, entries.at(-1)?.key];
  if (first === undefined || last === undefined) return () => false;
  const gte = encodeRecordKey(first, selfTarget).slice();
  const lte = encodeRecordKey(last, selfTarget).slice();
  const scan = engine.scan({ gte, lte, values: false });
  const pairs = await scan.nextMany(entries.length).finally(() => scan.close());
  // The range holds as many keys as the page, or more, so the scan would save few reads.
  if (pairs.length === entries.length) return () => false;
  const stored = new Set(pairs.map(([engineKey]) => lowTokenOf(engineKey)));
  return (key) => {
    if (stored.has(key.low)) return false;
    // A peer sent the entries, so their order is not trusted.
    if (key.high > first.high && key.high < last.high) return true;
    const engineKey = encodeRecordKey(key, selfTarget);
    return compare(engineKey, gte) >= 0 && compare(engineKey, lte) <= 0;
  };
}

function lowTokenOf(dataKey: Uint8Array): number {
  return readU32BE(dataKey, 5);
}
