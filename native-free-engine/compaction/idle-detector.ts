/**
 * Whether nobody has written much for a while, and nothing waits for its flush: a good time for
 * work that nobody is in a hurry for, and for more threads than one.
 */
import type { Clock } from "../env/clock.ts";
import type { Settings } from "../options.ts";
import type { Tree } from "../read/tree.ts";

/** Writing less than this share of a memtable counts as quiet. */
const quietShare = 1 / 64;

export interface QuietParts {
  readonly tree: Tree;
  readonly settings: Settings;
  readonly clock: Clock;
}

export class Quiet {
  readonly #parts: QuietParts;
  /** Since when few bytes were written, and what the sequence was then. */
  #since = 0;
  #sequence = 0;

  constructor(parts: QuietParts) {
    this.#parts = parts;
  }

  /**
   * Between two full memtables may lie half a second of writing at full speed: taking that for
   * quiet made a load of a million puts with 128 in flight 30 % slower, and write one of single
   * puts 4.8 times instead of 3.2.
   */
  get holds(): boolean {
    const { tree, settings, clock } = this.#parts;
    const now = clock.elapsed();
    const written = tree.sequence - this.#sequence;
    if (tree.sealed.length > 0 || written > settings.memtableBytes * quietShare) {
      this.#sequence = tree.sequence;
      this.#since = now;
    }
    return now - this.#since >= settings.tuning.idleMs;
  }
}
