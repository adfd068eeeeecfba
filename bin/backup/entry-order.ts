/**
 * Shows in constant memory that a key has not occurred earlier in a backup. `backup create` writes each
 * ordinary key once, in key order or in token order, but a file from another program may repeat a key.
 */

import { compare } from "../../native-free-engine/base/bytes.ts";
import { checkedKey } from "../../src/calls/arguments.ts";
import type { Key } from "../../src/model/base/key.ts";
import type { EntryLine } from "../data/entry-lines.ts";

export class EntryOrder {
  #lastByToken: Key | undefined;
  #lastByKey: Key | undefined;

  /** Returns true if the entry follows every earlier entry in one of the two orders. */
  advance(entry: EntryLine): boolean {
    const key = checkedKey(entry.bucket ?? "", entry.key);
    if (this.#lastByToken === undefined || hasHigherToken(key, this.#lastByToken))
      this.#lastByToken = key;
    if (this.#lastByKey === undefined || hasHigherName(key, this.#lastByKey)) this.#lastByKey = key;
    return this.#lastByToken === key || this.#lastByKey === key;
  }
}

function hasHigherToken(a: Key, b: Key): boolean {
  return a.high === b.high ? a.low > b.low : a.high > b.high;
}

function hasHigherName(a: Key, b: Key): boolean {
  return a.bucket === b.bucket ? compare(a.bytes, b.bytes) > 0 : a.bucket > b.bucket;
}
