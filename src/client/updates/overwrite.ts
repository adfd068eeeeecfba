/**
 * Combines a client's waiting `set` and `delete` calls of one key: only the last value is written, and
 * all of them share the result. A burst of calls on one key therefore costs two writes, or three if the
 * first waiting call is a delete.
 *
 * Writes to a consistent bucket are not combined, because each needs a version of its own.
 */

import { replacementOf } from "../../calls/writes.ts";
import { checkedCondition } from "../convert/input.ts";
import { withoutVersion } from "../convert/results.ts";
import { KeyUpdate, type Overwritten } from "./update.ts";
import type { Combiner } from "./update-batch.ts";

/** A change is the new value. Undefined deletes the key. */
export const overwriteCombiner: Combiner<Uint8Array | undefined, Overwritten> = {
  bytesOf: (value) => value?.length ?? 0,
  updateOf: (value, options) => replacementOf(value, options, checkedCondition(options)),
  resultOf: (stored, count, { kind }) =>
    kind === "delete" ? { ...stored, existed: count > 0 } : stored,
  startBatch: (first) => (next) => {
    if (first.target.requests.isConsistent) return false;
    if (checkedCondition(first.options) ?? checkedCondition(next.options)) return false;
    // The reply to a set does not say whether the key existed, which the first delete must report.
    return first.change !== undefined || next.change === undefined;
  },
  async write(tasks, call) {
    const { target, change, options } = tasks.at(-1)!;
    const update = new KeyUpdate(target, call, options);
    const value = await update.overwrite(change, options, checkedCondition(options));
    if (tasks.length === 1) return [{ status: "fulfilled", value }];
    const { existed: existedAtFirst = false, ...shared } = value;
    return tasks.map(({ change }, i) => {
      // With a stale ring, writes to a consistent bucket may have been combined.
      const stored = i === tasks.length - 1 ? shared : withoutVersion(shared);
      const existed = i === 0 ? existedAtFirst : tasks[i - 1]!.change !== undefined;
      return { status: "fulfilled", value: change === undefined ? { ...stored, existed } : stored };
    });
  },
};
