/**
 * Stands in for the tombstones that a sole member does not store (encoding/placement.ts). Redis's `WATCH` and
 * a transaction use a tombstone's stamp to see that an absent key has changed. A watcher uses the stamp to order
 * a delete, and the check for late writes uses the tombstone's time.
 *
 * The table has a fixed number of slots, each with the newest delete of all the keys that hash to it. So the
 * stamp of an absent key changes with each of its deletes, and sometimes with that of another key. The check
 * then fails although it could have passed, which is safe.
 */

import type { Key } from "../../model/base/key.ts";
import { stampOf } from "../../model/versions/ballots.ts";
import { compareDots, noVersions, type Versions } from "../../model/versions/versions.ts";
import { isBareTombstone } from "../encoding/placement.ts";

const slotCount = 16_384;

export class RecentDeletes {
  readonly #tombstones = new Array<Versions | undefined>(slotCount).fill(undefined);

  /** Call with a key's tombstone, and with the last record of a key that tombstone GC removes. */
  add(key: Key, record: Versions): void {
    const stamp = stampOf(record);
    const known = this.#tombstones[slotOf(key)]?.vector[0];
    if (stamp === undefined || (known !== undefined && compareDots(known, stamp) >= 0)) return;
    // Saves the keys of a `clear`, which share one tombstone, a copy each.
    if (isBareTombstone(record)) {
      this.#tombstones[slotOf(key)] = record;
      return;
    }
    const time = (record.siblings.at(-1) ?? record.vector.at(-1))!.time;
    const vector = [{ actor: stamp.actor, counter: stamp.counter, time }];
    this.#tombstones[slotOf(key)] = { ...noVersions, vector };
  }

  /** Returns a tombstone that is at least as new as the last delete of a key without a record. */
  tombstoneOf(key: Key): Versions {
    return this.#tombstones[slotOf(key)] ?? noVersions;
  }
}

/** V8 computes `%` of a number above 2^31 in floating point, which is slower than a mask. */
function slotOf({ low }: Key): number {
  return low & (slotCount - 1);
}
