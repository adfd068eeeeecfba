/** Replaces the values of a page of consistent keys by tombstones (core/consistent/sole-deletes.ts). */

import type { StampedDelete, StoreOutcome, StoreWorkOf } from "../../core/events.ts";
import type { FailedOutcome, OutcomeCallback, OutcomeQueue } from "../outcomes.ts";
import type { RecordStore } from "./record-store.ts";
import type { WriteBatches } from "./write-batches.ts";

export interface DeleteBatchDeps {
  readonly records: RecordStore;
  readonly batches: WriteBatches;
  readonly outcomes: OutcomeQueue;
  isFenced(one: StampedDelete): boolean;
}

/**
 * A record stays in memory until its tombstone is durable, and its size is unknown before it is read. So
 * the keys are read in groups, and no group starts once the records that were read exceed `readBytesMax`.
 */
const keysPerGroup = 32;
const readBytesMax = 4 << 20;

export function deleteBatch(
  { records, batches, outcomes, isFenced }: DeleteBatchDeps,
  { deletes, tombstoneOf }: StoreWorkOf<"delete-batch">,
  done: OutcomeCallback,
): void {
  const isDeleted: boolean[] = [];
  let uncertainFailure: FailedOutcome | undefined;
  let [readBytes, readCount, waitCount] = [0, 0, 1];
  const onDone = (): void => {
    if (--waitCount > 0) return;
    const outcome: StoreOutcome = uncertainFailure ?? { kind: "deleted", isDeleted };
    outcomes.deliver(done, outcome);
  };
  // `readCount` lags if a group waits for the disk. The size of its records is then unknown too.
  while (readCount === isDeleted.length && readCount < deletes.length && readBytes < readBytesMax) {
    const from = readCount;
    const items = deletes.slice(from, from + keysPerGroup);
    for (const _ of items) isDeleted.push(false);
    waitCount += 1;
    batches.run({
      items,
      apply: (index, [record]) => {
        const { versions, bytes } = record!.state;
        const one = items[index]!;
        readCount += 1;
        readBytes += bytes;
        const tombstone = isFenced(one) ? undefined : tombstoneOf(versions, one.stamp);
        if (tombstone === undefined) return false;
        if (tombstone !== versions) records.write(record!, tombstone, "delete");
        isDeleted[from + index] = true;
        return true;
      },
      onFailure: (index, error) => {
        const failure = outcomes.toFailure(error);
        isDeleted[from + index] = false;
        if (failure.applied !== "no") uncertainFailure ??= failure;
      },
      onDone,
    });
  }
  onDone();
}
