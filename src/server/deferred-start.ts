/**
 * Starts the core of a node when it is first needed, or after a delay. A sole member without a port answers most
 * calls in its executor, so a short script then exits without paying for the core's start. The delay makes
 * background work, such as tombstone GC, run in a process that never sends a request.
 *
 * A core refuses some requests until it has loaded its state. Requests are held until then, in their order.
 */
import {
  clearTimeout,
  performance,
  setTimeout,
  sleep,
} from "../../native-free-engine/base/real-timers.ts";

interface DeferredCore {
  start(): void;
  hasLoadedState(): boolean;
}

const startDelayMs = 1_000;
/** If the store is slow or has failed, the core gets the requests after this time, and reports that itself. */
const holdMsMax = 1_000;
const pollIntervalMs = 1;

export class DeferredStart {
  readonly #core: DeferredCore;
  readonly #timer = setTimeout(() => void this.start(), startDelayMs).unref();
  readonly #released = Promise.withResolvers<void>();
  /** Undefined once requests reach the core directly. */
  #held: (() => void)[] | undefined = [];
  #state: "waiting" | "started" | "cancelled" = "waiting";

  constructor(core: DeferredCore) {
    this.#core = core;
  }

  get isCancelled(): boolean {
    return this.#state === "cancelled";
  }

  /** Runs `submit`, which gives the core a request, as soon as the core is ready. */
  whenReady(submit: () => void): void {
    if (this.#held === undefined) submit();
    else {
      this.#held.push(submit);
      void this.start();
    }
  }

  /** Starts the core before it returns. Resolves when the core has received the held requests. */
  start(): Promise<void> {
    if (this.#state === "waiting") {
      this.#state = "started";
      clearTimeout(this.#timer);
      this.#core.start();
      void this.#releaseWhenLoaded();
    }
    return this.#released.promise;
  }

  /** Prevents the start, unless it has happened. */
  cancel(): void {
    if (this.#state !== "waiting") return;
    this.#state = "cancelled";
    clearTimeout(this.#timer);
    this.#released.resolve();
  }

  async #releaseWhenLoaded(): Promise<void> {
    const deadline = performance.now() + holdMsMax;
    do await sleep(pollIntervalMs);
    while (!this.#core.hasLoadedState() && performance.now() < deadline);
    // A request can cause another one, which joins the end of this list.
    for (const submit of this.#held ?? []) submit();
    this.#held = undefined;
    this.#released.resolve();
  }
}
