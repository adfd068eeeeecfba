/**
 * Tracks engine writes in flight. The engine returns one promise per group commit. Callbacks share
 * one handler on that promise, which avoids allocating a promise per write.
 */

/** Called once. `failure` is undefined on success. */
export type Landing = (failure: unknown) => void;

export class Flights {
  readonly #onFailure: (error: unknown) => void;
  #last: Flight | undefined;

  /** `onFailure` is called once per failed group commit. */
  constructor(onFailure: (error: unknown) => void) {
    this.#onFailure = onFailure;
  }

  /** Returns the shared tracker for an engine write's promise, and handles its rejection. */
  of(promise: Promise<void>): Flight {
    if (this.#last?.promise !== promise) {
      this.#last = new Flight(promise);
      this.#last.onLanding((failure) => {
        if (failure !== undefined) this.#onFailure(failure);
      });
    }
    return this.#last;
  }
}

export class Flight {
  readonly promise: Promise<void>;
  #landings: Landing[] | undefined = [];
  #failure: unknown;

  constructor(promise: Promise<void>) {
    this.promise = promise;
    promise.then(
      () => this.#land(undefined),
      (error: unknown) => this.#land(error ?? new Error("engine write failed with no error value")),
    );
  }

  /** Calls back immediately if the write has already completed. */
  onLanding(landing: Landing): void {
    if (this.#landings === undefined) landing(this.#failure);
    else this.#landings.push(landing);
  }

  #land(failure: unknown): void {
    const landings = this.#landings ?? [];
    this.#landings = undefined;
    this.#failure = failure;
    for (const landing of landings) landing(failure);
  }
}
