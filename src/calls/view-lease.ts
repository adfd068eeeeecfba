/**
 * Keeps the pages of one call on one view of a sole member (store/reads/view-pages.ts). The first page opens
 * the view, and returns its ID only if another page follows, so a short call costs no further request. A
 * node that has other members returns no ID.
 */

import { clearInterval, setInterval } from "../../native-free-engine/base/real-timers.ts";
import { isClusterError, toError } from "../errors.ts";
import type { Command, CommandOf, ResultOf } from "../protocol/commands.ts";
import { lostViewFailure, type ViewRequest, viewLeaseMs } from "../protocol/local-reads.ts";
import type { CallBackend } from "./backend.ts";
import { retry } from "./retry.ts";

/**
 * What a call does if its node has stopped, and the next node lacks the view. With `preferred`, it continues
 * with the current data. With `required`, it throws SNAPSHOT_UNAVAILABLE.
 */
export type OneInstant = "preferred" | "required";

const attemptsMax = 3;
const renewIntervalMs = viewLeaseMs / 10;
/** Ends the lease of a call that was garbage collected. It would otherwise be renewed forever. */
const abandonedCalls = new FinalizationRegistry<Renewal>((renewal) => renewal.stop());

/** Whether the command uses a view that an earlier page has opened. */
export function continuesView(command: Command): boolean {
  return command.kind === "range" && Boolean(command.view?.id);
}

export class ViewLease implements Disposable {
  readonly #backend: CallBackend;
  readonly #oneInstant: OneInstant;
  #renewal: Renewal | undefined;
  #hasEnded = false;

  constructor(backend: CallBackend, oneInstant: OneInstant) {
    this.#backend = backend;
    this.#oneInstant = oneInstant;
  }

  /** `isLastIfFull` is true if the call needs no further page once this one has reached its limit. */
  requestFor(isLastIfFull: boolean): ViewRequest {
    const id = this.#renewal?.id;
    if (id !== undefined) return { id, step: "read" };
    return { id: "", step: isLastIfFull ? "open-if-short" : "open" };
  }

  /** Call with each page, also with a prefetched one that arrives after the call has ended. */
  onPage(command: CommandOf<"range">, { view: id }: ResultOf<"page">): void {
    const lost = this.#renewal;
    if (id === lost?.id) return;
    lost?.stop();
    this.#renewal = id === undefined ? undefined : new Renewal(this.#backend, command, id);
    if (this.#hasEnded) this.#renewal?.stop();
    else if (this.#renewal !== undefined) abandonedCalls.register(this, this.#renewal);
    if (lost !== undefined && this.#oneInstant === "required")
      throw toError(lostViewFailure("the node that served it has stopped"));
  }

  [Symbol.dispose](): void {
    this.#hasEnded = true;
    this.#renewal?.stop();
  }
}

/** Renews a view on a timer, because the caller may read slowly. It must not refer to its `ViewLease`. */
class Renewal {
  readonly id: string;
  readonly #backend: CallBackend;
  readonly #command: CommandOf<"range">;
  #timer: NodeJS.Timeout | undefined;

  constructor(backend: CallBackend, command: CommandOf<"range">, id: string) {
    const { gte } = command.range;
    this.id = id;
    this.#backend = backend;
    // The empty range is within the caller's scopes, and costs a node without the view nothing.
    this.#command = { ...command, range: { gte, lt: gte }, keys: undefined };
    this.#timer = setInterval(() => this.#send("renew"), renewIntervalMs).unref();
  }

  /** Closes the view. If that request fails, the node closes it at the end of its lease. */
  stop(): void {
    if (this.#timer === undefined) return;
    this.#clearTimer();
    this.#send("close");
  }

  #send(step: "renew" | "close"): void {
    const command = { ...this.#command, view: { id: this.id, step } };
    const backend = this.#backend.uncancelled ?? this.#backend;
    backend.send(command).catch((error: unknown) => {
      if (isClusterError(error, "CLOSED")) this.#clearTimer();
    });
  }

  #clearTimer(): void {
    clearInterval(this.#timer);
    this.#timer = undefined;
  }
}

/** Runs a call again that has lost its view, and has returned nothing to its caller yet. */
export function withLostViewRetries<T>(attempt: () => Promise<T>): Promise<T> {
  return retry(attempt, (error, attempts) =>
    isClusterError(error, "SNAPSHOT_UNAVAILABLE") && attempts < attemptsMax ? 0 : undefined,
  );
}
