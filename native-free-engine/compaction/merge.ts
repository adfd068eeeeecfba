/**
 * A k-way merge of all entries of several sources, versions and all, for compactions: by key, and
 * of one key the newest source first. Sources come as decoded blocks, and the heads of their next
 * keys stand side by side: most matches between two sources are of two numbers, and bytes are
 * compared only where these tie.
 *
 * Who is next is kept as a tournament (Knuth, volume 3, 5.4.1): source s enters at leaf k + s, each
 * inner node remembers the loser of its match, and when the winner has moved on, only the matches
 * on its own way up are played again: four among sixteen sources.
 */
import { assert } from "../base/assert.ts";
import { headBytes } from "../base/bytes.ts";
import type { BlockColumns } from "../sstable/block-columns.ts";

/** Sorted entries, a block at a time. */
export interface MergeSource {
  /** The block in hand: its entries from `from` up to `to`, of which there is one at least. */
  readonly columns: BlockColumns;
  /** Takes the next block in hand; false when there is none. */
  nextBlock(): boolean;
}

/** Above every head. */
const ended = Number.POSITIVE_INFINITY;

export class Merge {
  /** The entry under the merge is number `at` of these. */
  columns: BlockColumns;
  at = 0;
  isAtEnd = false;
  readonly #sources: readonly MergeSource[];
  /** By source: the head of its next entry, and where that stands in its block. */
  readonly #heads: Float64Array;
  readonly #places: Int32Array;
  /** By inner node, from 1 on: the source that lost there. */
  readonly #losers: Int32Array;
  /** How many bytes keys with equal heads share. */
  readonly #same: number;
  #winner = 0;

  /** Newest source first. All keys share their first `skip` bytes, which heads leave out. */
  constructor(sources: readonly MergeSource[], skip: number) {
    assert(sources.length > 0, "a merge has sources");
    this.#sources = sources;
    this.#heads = new Float64Array(sources.length);
    this.#places = new Int32Array(sources.length);
    this.#losers = new Int32Array(sources.length);
    this.#same = skip + headBytes;
    this.columns = sources[0]!.columns;
    for (let source = 0; source < sources.length; source++) this.#enter(source);
    this.#show(this.#playAll(1));
  }

  next(): void {
    const place = this.at + 1;
    let winner = this.#winner;
    if (place < this.columns.to) {
      this.#places[winner] = place;
      this.#heads[winner] = this.columns.head[place]!;
    } else {
      this.#enter(winner);
    }
    const losers = this.#losers;
    for (let node = (winner + losers.length) >>> 1; node > 0; node >>>= 1) {
      const other = losers[node]!;
      if (!this.#isBefore(other, winner)) continue;
      losers[node] = winner;
      winner = other;
    }
    this.#show(winner);
  }

  #enter(source: number): void {
    const from = this.#sources[source]!;
    const isThere = from.nextBlock();
    const place = from.columns.from;
    this.#places[source] = place;
    this.#heads[source] = isThere ? from.columns.head[place]! : ended;
  }

  #show(winner: number): void {
    this.#winner = winner;
    this.at = this.#places[winner]!;
    this.columns = this.#sources[winner]!.columns;
    this.isAtEnd = this.#heads[winner] === ended;
  }

  /** Plays the matches below a node and at it; returns who wins there. */
  #playAll(node: number): number {
    const count = this.#losers.length;
    if (node >= count) return node - count;
    const left = this.#playAll(2 * node);
    const right = this.#playAll(2 * node + 1);
    const isLeft = this.#isBefore(left, right);
    this.#losers[node] = isLeft ? right : left;
    return isLeft ? left : right;
  }

  /** Whether the next entry of source `a` comes before that of `b`. */
  #isBefore(a: number, b: number): boolean {
    const difference = this.#heads[a]! - this.#heads[b]!;
    if (difference !== 0) return difference < 0;
    const side = this.#compare(a, b);
    return side === 0 ? a < b : side < 0;
  }

  /** Compares the keys of two sources whose heads are equal. */
  #compare(a: number, b: number): number {
    const { columns } = this.#sources[a]!;
    const other = this.#sources[b]!.columns;
    return columns.compare(this.#places[a]!, other, this.#places[b]!, this.#same);
  }
}
