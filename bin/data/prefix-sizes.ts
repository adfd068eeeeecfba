/**
 * Adds up keys and bytes by prefix, and keeps the largest prefixes. Keys arrive in key order, so the keys
 * of one prefix are adjacent, and its sum is final when the next prefix begins. Memory use therefore
 * depends on the number of rows to report, and not on the number of prefixes.
 *
 * Example: with the separator "/" and depth 2, the keys `a/b/1` and `a/b/2/x` count towards the row
 * `a/b/`. The key `a/c` has only one separator, so it is a row of its own.
 */

import { toMapKey } from "../cli/bytes.ts";

export interface Grouping {
  /** Every key starts with this prefix. Its own separators do not count towards the depth. */
  readonly prefix: Uint8Array;
  readonly separator: Uint8Array;
  /** A row's prefix ends after this many separators. */
  readonly depth: number;
  /** The number of rows to report. */
  readonly limit: number;
}

interface Size {
  keys: number;
  bytes: number;
}

interface PrefixSize extends Size {
  readonly prefix: Uint8Array;
}

/** `name` is the result of `toMapKey` for the row's prefix. */
type Row = Size & { readonly name: string };

export class PrefixSizes {
  readonly total: Size = { keys: 0, bytes: 0 };
  /** True once a key had a separator after the prefix. */
  hasSeparator = false;
  readonly #grouping: Grouping;
  readonly #separator: string;
  /** Has at most twice `limit` rows. The last one is the row of the latest key. */
  #rows: Row[] = [];
  #rowCount = 0;

  constructor(grouping: Grouping) {
    this.#grouping = grouping;
    this.#separator = toMapKey(grouping.separator);
  }

  /** Call in ascending key order. */
  add(key: Uint8Array, valueBytes: number): void {
    const name = this.#rowNameOf(toMapKey(key));
    let row = this.#rows.at(-1);
    if (row?.name !== name) {
      if (this.#rows.length === 2 * this.#grouping.limit) this.#rows = this.#largestRows();
      row = { name, keys: 0, bytes: 0 };
      this.#rows.push(row);
      this.#rowCount += 1;
    }
    const bytes = key.length + valueBytes;
    row.keys += 1;
    row.bytes += bytes;
    this.total.keys += 1;
    this.total.bytes += bytes;
  }

  /** Returns the largest rows, and the sum of the other ones. Rows of equal size are in key order. */
  report(): { prefixes: PrefixSize[]; others: Size & { readonly prefixes: number } } {
    const rows = this.#largestRows();
    const others = { prefixes: this.#rowCount - rows.length, ...this.total };
    for (const { keys, bytes } of rows) {
      others.keys -= keys;
      others.bytes -= bytes;
    }
    const prefixes = rows.map(({ name, ...size }) => ({
      prefix: Buffer.from(name, "latin1"),
      ...size,
    }));
    return { prefixes, others };
  }

  #largestRows(): Row[] {
    return this.#rows.toSorted((a, b) => b.bytes - a.bytes).slice(0, this.#grouping.limit);
  }

  #rowNameOf(key: string): string {
    let end = this.#grouping.prefix.length;
    for (let level = 0; level < this.#grouping.depth; level++) {
      const at = key.indexOf(this.#separator, end);
      if (at < 0) return key;
      this.hasSeparator = true;
      end = at + this.#separator.length;
    }
    return key.slice(0, end);
  }
}
