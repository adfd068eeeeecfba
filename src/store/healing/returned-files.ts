/** Restores the lost keys after the operator has put back an intact copy of the damaged files. */
import type { BatchOperation, Engine } from "../../../native-free-engine/index.ts";
import { LostKeysError, type TableRepair } from "../../../native-free-engine/online-repair.ts";
import { decodeIndexKey, decodeRecordKey, kindIndex } from "../encoding/keyspace.ts";
import { findAnyRecord } from "../engine/read-record.ts";
import { scanRangesInBatches } from "../engine/scan-batches.ts";
import { invalidateKeyIndex } from "../state/key-index.ts";

const recordsPerBatch = 512;

/**
 * Returns false if a file has not returned. The store must be closed. After a failure or a crash, the
 * keys stay listed as lost, and the call can be repeated.
 */
export async function restoreFromReturnedFiles(
  engine: Engine,
  repair: TableRepair,
): Promise<boolean> {
  const checkpoint = await repair.openCheckpoint();
  if (checkpoint === undefined) return false;
  try {
    const ranges = repair.lostKeys.flatMap((lost) => lost.ranges);
    const scan = ({ gte, lt }: (typeof ranges)[number]) => checkpoint.scan({ gte, lt });
    for await (const pairs of scanRangesInBatches(ranges, scan, recordsPerBatch)) {
      const puts: BatchOperation[] = [];
      for (const [key, value] of pairs)
        if (await isLost(engine, key)) puts.push({ type: "put", key, value });
      if (puts.length > 0) await engine.batch(puts, { sync: true });
    }
  } finally {
    await checkpoint.close();
  }
  await invalidateKeyIndex(engine);
  await repair.setLostKeys([]);
  return true;
}

/** A lost record cannot be written, so the checkpoint has its last entries. Any other may be newer. */
async function isLost(engine: Engine, engineKey: Uint8Array): Promise<boolean> {
  const key = engineKey[0] === kindIndex ? decodeIndexKey(engineKey) : decodeRecordKey(engineKey);
  try {
    if (key !== undefined) await findAnyRecord(engine, key);
    return false;
  } catch (error) {
    if (error instanceof LostKeysError) return true;
    throw error;
  }
}
