/**
 * Shares one abort listener among all items that use the same signal. Node warns of a leak above 10
 * listeners, and one `getMany` can start hundreds of calls.
 */
export class AbortWatch<T> {
  readonly #onAbort: (item: T) => void;
  readonly #bySignal = new Map<AbortSignal, { items: Set<T>; listener: () => void }>();

  constructor(onAbort: (item: T) => void) {
    this.#onAbort = onAbort;
  }

  add(signal: AbortSignal, item: T): void {
    const entry = this.#bySignal.get(signal);
    if (entry !== undefined) {
      entry.items.add(item);
      return;
    }
    const items = new Set([item]);
    const listener = (): void => {
      this.#bySignal.delete(signal);
      for (const each of [...items]) this.#onAbort(each);
    };
    this.#bySignal.set(signal, { items, listener });
    signal.addEventListener("abort", listener, { once: true });
  }

  delete(signal: AbortSignal, item: T): void {
    const entry = this.#bySignal.get(signal);
    if (entry === undefined || !entry.items.delete(item) || entry.items.size > 0) return;
    this.#bySignal.delete(signal);
    signal.removeEventListener("abort", entry.listener);
  }
}
