/**
 * Shows in constant memory that a key has not occurred earlier in a backup. `backup create` writes
 * each ordinary key once, in token order, but a file from another program may repeat a key.
 */

import { checkedKey } from "../../src/calls/arguments.ts";
import type { EntryLine } from "../data/entry-lines.ts";

export class TokenOrder {
  #high = -1;
  #low = -1;

  /** Returns true if the entry's token is above that of every earlier entry. */
  advance({ bucket = "", key }: EntryLine): boolean {
    const { high, low } = checkedKey(bucket, key);
    if (high < this.#high || (high === this.#high && low <= this.#low)) return false;
    this.#high = high;
    this.#low = low;
    return true;
  }
}
