/**
 * The error policy of all background work. A failed job keeps its inputs, so repeating it is safe.
 * - A full disk, a busy file, or a shortage of descriptors or threads: retry with backoff, forever.
 * - A damaged file that can be quarantined: pause compactions until then.
 * - Other corruption, or a failure of the WAL or the manifest: reject all later writes.
 * - Any other error: retry once, then reject all later writes.
 */
import type { RepairHooks } from "../base/repair-hooks.ts";
import type { Clock } from "../env/clock.ts";
import { isDiskFullError } from "../env/disk-space.ts";
import {
  EngineError,
  errorMessage,
  hasCode,
  isEngineError,
  isFileDamage,
  isTransientError,
} from "../errors.ts";

const backoffMsMin = 500;
/** A retry on a full disk may write until it finds no space, so it backs off further. */
const diskFullBackoffMsMax = 30_000;
const transientBackoffMsMax = 4_000;

export type WorkKind = "flush" | "compaction" | "table-garbage" | "blob-garbage" | "recovery";

interface BackgroundErrorsDeps {
  readonly clock: Clock;
  readonly manifest: { readonly failure: Error | undefined } | undefined;
  readonly repair?: RepairHooks | undefined;
  readonly onFatal: (error: EngineError) => void;
}

interface Retry {
  readonly error: EngineError;
  readonly backoffMs: number;
  readonly dueAtMs: number;
  /** Whether the work has used its one retry after an error that is not temporary. */
  readonly hasUsedRetry: boolean;
}

export class BackgroundErrors {
  /** Set while a damaged file awaits online repair. Flushes and writes continue. */
  isAwaitingRepair = false;
  /** Starts the quarantine of a damaged file, or returns false. */
  repair: Pick<RepairHooks, "report"> | undefined;
  readonly #deps: BackgroundErrorsDeps;
  readonly #retries = new Map<WorkKind, Retry>();
  #failure: EngineError | undefined;

  constructor(deps: BackgroundErrorsDeps) {
    this.#deps = deps;
    this.repair = deps.repair;
  }

  /** The first fatal error. */
  get failure(): EngineError | undefined {
    return this.#failure;
  }

  /** The last error of the work that has been failing for longest. */
  get retriedError(): EngineError | undefined {
    return this.#failure === undefined ? [...this.#retries.values()][0]?.error : undefined;
  }

  /** Records an error, and returns what the work must do next. */
  onError(kind: WorkKind, error: unknown): "retry" | "back-off" | "stop" {
    const { clock, manifest } = this.#deps;
    const last = this.#retries.get(kind) ?? { backoffMs: 0, hasUsedRetry: false };
    const isTemporary = isDiskFullError(error) || isTransientError(error);
    const isFinal = manifest?.failure !== undefined || hasCode(error, "CORRUPTION", "LOG_FAILED");
    if (isFinal || (!isTemporary && last.hasUsedRetry)) {
      this.#retries.delete(kind);
      this.fail(error);
      return "stop";
    }
    // space-limiter.ts refuses a repeated compaction before it writes, with no system error as cause.
    const wasRefused =
      kind === "compaction" && isEngineError(error, "DISK_FULL") && error.cause === undefined;
    const msMax =
      isDiskFullError(error) && !wasRefused ? diskFullBackoffMsMax : transientBackoffMsMax;
    const backoffMs = isTemporary ? Math.min(Math.max(backoffMsMin, 2 * last.backoffMs), msMax) : 0;
    this.#retries.set(kind, {
      error: toEngineError(error),
      backoffMs,
      dueAtMs: clock.elapsed() + backoffMs,
      hasUsedRetry: last.hasUsedRetry || !isTemporary,
    });
    return isTemporary ? "back-off" : "retry";
  }

  /** Call when the work has succeeded, or is no longer needed. */
  clear(kind: WorkKind): void {
    this.#retries.delete(kind);
  }

  /** Time until the next attempt, or 0 if it may start now. */
  backoffLeftMs(kind: WorkKind): number {
    const retry = this.#retries.get(kind);
    return retry === undefined ? 0 : Math.max(0, retry.dueAtMs - this.#deps.clock.elapsed());
  }

  /** Stops writes, unless the error is damage to a file that will be quarantined. */
  fail(error: unknown): void {
    if (this.#failure !== undefined) return;
    if (isFileDamage(error) && this.repair?.report(error)) this.isAwaitingRepair = true;
    else this.stopWrites(error);
  }

  /** Records the first fatal error. All later writes fail with that error, but reads continue. */
  stopWrites(error: unknown): void {
    if (this.#failure !== undefined) return;
    this.#failure = toEngineError(error);
    this.#deps.onFatal(this.#failure);
  }
}

function toEngineError(error: unknown): EngineError {
  if (error instanceof EngineError) return error;
  return new EngineError("IO", `background work failed: ${errorMessage(error)}`, { cause: error });
}
