/** Records when each write reaches one viewer. */

export class Arrivals {
  /** The time of each write's first event, by the write's index. */
  readonly times: number[] = [];
  readonly #hotKeys: number | undefined;
  /** The index in the last event of each hot key. */
  readonly #lastIndexes: number[] = [];
  /** All writes below this index have arrived. */
  #complete = 0;

  constructor(hotKeys?: number) {
    this.#hotKeys = hotKeys;
  }

  /** A watch may skip writes to a hot key, so an event also stands for the key's earlier writes. */
  record(index: number, time: number): void {
    const step = this.#hotKeys ?? index + 1;
    for (let at = index; at >= 0 && this.times[at] === undefined; at -= step) this.times[at] = time;
    if (this.#hotKeys !== undefined) this.#lastIndexes[index % this.#hotKeys] = index;
  }

  /** Whether the first `count` writes have arrived, and no hot key has gone back to an older one. */
  has(count: number): boolean {
    while (this.times[this.#complete] !== undefined) this.#complete += 1;
    const step = this.#hotKeys ?? 0;
    return this.#complete >= count && this.#lastIndexes.every((index) => index + step >= count);
  }
}
