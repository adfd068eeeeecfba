/** Records when each write reaches one viewer. */
export class Arrivals {
  /** The time of each write's first event, by the write's index. */
  readonly times: number[] = [];
  /** All writes below this index have arrived. */
  #complete = 0;

  record(index: number, time: number): void {
    this.times[index] ??= time;
  }

  /** Whether each of the first `count` writes has arrived. */
  has(count: number): boolean {
    while (this.times[this.#complete] !== undefined) this.#complete += 1;
    return this.#complete >= count;
  }
}
