/**
 * Keeps a TTL record (ttl-records.ts) that a follower has read, but that its coordinator has not received.
 *
 * The follower's context covers the record, so its write removes the record from every replica. A coordinator
 * that has the record stores it again (`keepsTtlRecord`). Any other coordinator cannot, and a concurrent
 * follower that had missed the `expire` would then keep the old expiry time. So a read returns the record,
 * the follower's put repeats it, and such a coordinator stores a copy.
 *
 * The copy gets a new dot, because the original dot comes from a client and has no signature.
 */
import { type GcWatermark, isBelowWatermark } from "./gc-watermark.ts";
import { newTtlRecord } from "./ttl-records.ts";
import { withEvent } from "./vector.ts";
import {
  type CausalContext,
  type Change,
  coversDot,
  type Dot,
  normalize,
  siblingAt,
  type Versions,
} from "./versions.ts";

/** Call before `applyWrite`. Returns `current` unless the write would remove a record that `current` has never had. */
export function withMissedTtlRecord(
  current: Versions,
  context: CausalContext,
  { ttlRecord, time }: Change,
  watermark: GcWatermark,
  nextDot: () => Dot,
): Versions {
  if (ttlRecord === undefined || !coversDot(context, ttlRecord.dot)) return current;
  const isKnown =
    coversDot(current, ttlRecord.dot) ||
    siblingAt(current, ttlRecord.dot) !== undefined ||
    isBelowWatermark(watermark, ttlRecord.dot);
  if (isKnown) return current;
  const dot = nextDot();
  const vector = withEvent(current.vector, { actor: dot.actor, counter: dot.counter, time });
  const siblings = [...current.siblings, newTtlRecord(dot, time, ttlRecord)];
  return normalize(vector, current.dots, current.operations, siblings);
}
