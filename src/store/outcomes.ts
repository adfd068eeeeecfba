/** Converts errors to store outcomes and delivers outcomes asynchronously. */
import { isShortage } from "../../native-free-engine/errors.ts";
import { isEngineError } from "../../native-free-engine/index.ts";
import type { StoreOutcome } from "../core/events.ts";
import { ClusterError } from "../errors.ts";

export type OutcomeCallback = (outcome: StoreOutcome) => void;
export type FailedOutcome = Extract<StoreOutcome, { kind: "failed" }>;

/** An error raised by the store rather than the engine. */
export class StoreError extends Error {
  override readonly name = "StoreError";
  readonly code: "CLOSED" | "CORRUPTION" | "HINTS_FULL" | "OVERLOADED" | "VALUE_TOO_LARGE";

  constructor(code: StoreError["code"], message: string) {
    super(message);
    this.code = code;
  }
}

export function toFailedOutcome(error: unknown): FailedOutcome {
  if (isEngineError(error)) {
    const { code, message, applied } = error;
    return { kind: "failed", code, message, applied };
  }
  const message = error instanceof Error ? error.message : String(error);
  if (error instanceof ClusterError) {
    return { kind: "failed", code: error.code, message, applied: error.applied };
  }
  if (error instanceof StoreError) {
    return { kind: "failed", code: error.code, message, applied: "no" };
  }
  return { kind: "failed", code: "INTERNAL", message, applied: "maybe" };
}

/** Whether the error leaves the engine unable to write until the node restarts. */
export function isFatal(error: unknown): boolean {
  if (error instanceof StoreError || isShortage(error)) return false;
  const recoverableCodes = [
    "CLOSED",
    "DISK_FULL",
    "KEY_TOO_LARGE",
    "VALUE_TOO_LARGE",
    "BATCH_TOO_LARGE",
  ];
  return !(isEngineError(error) && recoverableCodes.includes(error.code));
}

/** Delivers outcomes in order from one shared microtask, so that callers are never re-entered. */
export class OutcomeQueue {
  #waiting: (OutcomeCallback | StoreOutcome)[] = [];
  #isScheduled = false;

  deliver(done: OutcomeCallback, outcome: StoreOutcome): void {
    this.#waiting.push(done, outcome);
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    queueMicrotask(this.#onMicrotask);
  }

  readonly #onMicrotask = (): void => {
    const waiting = this.#waiting;
    this.#waiting = [];
    this.#isScheduled = false;
    for (let i = 0; i < waiting.length; i += 2) {
      (waiting[i] as OutcomeCallback)(waiting[i + 1] as StoreOutcome);
    }
  };
}
