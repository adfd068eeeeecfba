/**
 * Passes a large buffer from one job of a thread to the next. A worker allocates too few objects to
 * collect its buffers soon, and malloc keeps the peak even after the thread has stopped.
 */
export class Spare<T extends object> {
  readonly #create: () => T;
  /** Weak, because jobs can also run on the main thread. */
  #kept: WeakRef<T> | undefined;

  constructor(create: () => T) {
    this.#create = create;
  }

  /** The value may hold the data of its last user. */
  take(): T {
    const value = this.#kept?.deref();
    this.#kept = undefined;
    return value ?? this.#create();
  }

  /** The caller must not use `value` afterwards. */
  keep(value: T): void {
    this.#kept = new WeakRef(value);
  }
}
