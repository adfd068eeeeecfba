/** Finds the locks in the records of a stopped node. The product's offline tools hide them. */

import { openLocalEngine } from "../../../../native-free-engine/open-local.ts";
import { lockSiblingOf } from "../../../../src/model/versions/locks.ts";
import { storedRecordsOf } from "../../../store/entry-checks.ts";

export async function findLocks(
  directory: string,
): Promise<{ recordCount: number; lockedKeys: string[] }> {
  await using engine = await openLocalEngine(directory, { readOnly: true });
  const lockedKeys: string[] = [];
  let recordCount = 0;
  for await (const { key, versions } of storedRecordsOf(engine)) {
    recordCount += 1;
    if (lockSiblingOf(versions) !== undefined) lockedKeys.push(Buffer.from(key.bytes).toString());
  }
  return { recordCount, lockedKeys };
}
