/**
 * Tracks engine writes in flight. The engine returns one promise per group commit. Callbacks share
 * one handler on that promise, which avoids allocating a promise per write.
 */

/** Called once. `failure` is undefined on success. */
export type CommitCallback = (failure: unknown) => void;

export class CommitTracker {
  readonly #onFailure: (error: unknown) => void;
  #last: PendingCommit | undefined;

  /** `onFailure` is called once per failed group commit. */
  constructor(onFailure: (error: unknown) => void) {
    this.#onFailure = onFailure;
  }

  /** Returns the shared tracker for an engine write's promise, and handles its rejection. */
  track(promise: Promise<void>): PendingCommit {
    if (this.#last?.promise !== promise) {
      this.#last = new PendingCommit(promise);
      this.#last.onComplete((failure) => {
        if (failure !== undefined) this.#onFailure(failure);
      });
    }
    return this.#last;
  }
}

export class PendingCommit {
  readonly promise: Promise<void>;
  #callbacks: CommitCallback[] | undefined = [];
  #failure: unknown;

  constructor(promise: Promise<void>) {
    this.promise = promise;
    promise.then(
      () => this.#complete(undefined),
      (error: unknown) =>
        this.#complete(error ?? new Error("engine write failed with no error value")),
    );
  }

  /** Calls back immediately if the write has already completed. */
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
