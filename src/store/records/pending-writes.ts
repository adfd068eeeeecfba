/**
 * Tracks engine writes in flight. The engine returns one promise per group commit. Callbacks share
 * one handler on that promise, which avoids allocating a promise per write.
 */

/** Called once when an engine write completes. `failure` is undefined on success. */
export type CommitCallback = (failure: unknown) => void;

export class PendingCommit {
  readonly promise: Promise<void>;
  /** True if the commit is one `AtomicWrite`. */
  readonly isAtomic: boolean;
  #callbacks: CommitCallback[] | undefined = [];
  #failure: unknown;

  constructor(promise: Promise<void>, isAtomic: boolean) {
    this.isAtomic = isAtomic;
    this.promise = promise;
    promise.then(
      () => this.#complete(undefined),
      (error: unknown) =>
        this.#complete(error ?? new Error("engine write failed with no error value")),
    );
  }

  get hasSucceeded(): boolean {
    return this.#callbacks === undefined && this.#failure === undefined;
  }

  get hasFailed(): boolean {
    return this.#failure !== undefined;
  }

  /** Calls `callback` when the write completes, or immediately if it has already completed. */
  onComplete(callback: CommitCallback): void {
    if (this.#callbacks === undefined) callback(this.#failure);
    else this.#callbacks.push(callback);
  }

  #complete(failure: unknown): void {
    const callbacks = this.#callbacks ?? [];
    this.#callbacks = undefined;
    this.#failure = failure;
    for (const callback of callbacks) callback(failure);
  }
}
