/** The last poll replies of a feed. They name the keys that a feed with earlier positions has missed. */
import type { NodeId } from "../core/base/ids.ts";

interface Reply {
  readonly node: NodeId;
  readonly offset: number;
  readonly keys: readonly string[];
}

const repliesMax = 32;
const keyBytesMax = 64 << 10;

export class PollHistory {
  readonly #replies: (Reply & { readonly bytes: number })[] = [];
  /** For each node, the offset after which the history is complete. */
  readonly #since = new Map<NodeId, number>();
  #bytes = 0;

  /** `from` is the offset that the poll asked for. */
  add(from: number, { node, offset, keys }: Reply): void {
    if (!this.#since.has(node)) this.#since.set(node, from);
    if (keys.length === 0) return;
    const bytes = keys.reduce((sum, key) => sum + key.length, 0);
    this.#replies.push({ node, offset, keys, bytes });
    this.#bytes += bytes;
    while (this.#replies.length > repliesMax || this.#bytes > keyBytesMax) {
      const oldest = this.#replies.shift()!;
      this.#bytes -= oldest.bytes;
      this.#since.set(oldest.node, oldest.offset);
    }
  }

  /** Returns undefined if the history does not reach back to `offset`. */
  keysAfter(node: NodeId, offset: number): string[] | undefined {
    if (offset < (this.#since.get(node) ?? Number.POSITIVE_INFINITY)) return undefined;
    return this.#replies.flatMap((one) =>
      one.node === node && one.offset > offset ? one.keys : [],
    );
  }
}
