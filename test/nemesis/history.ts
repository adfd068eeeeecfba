/**
 * Records client operations, in memory for the checker and in an NDJSON file for debugging. Also
 * checks that every call completes within its timeout.
 */
import { closeSync, openSync, writeSync } from "node:fs";
import type { Applied } from "../../src/index.ts";
import type { ObservedWrite } from "../simulator/checkers/history-checker.ts";

export interface HistoryWrite extends ObservedWrite {
  readonly workload: string;
}

interface CallRecord {
  readonly workload: string;
  readonly atMs: number;
  readonly tookMs: number;
  /** The error code, or undefined on success. */
  readonly code: string | undefined;
}

/** Time by which a call may exceed its timeout on an overloaded machine. */
const timeoutSlackMs = 10_000;

export class ClientHistory {
  readonly writes: HistoryWrite[] = [];
  readonly violations: string[] = [];
  readonly calls: CallRecord[] = [];
  readonly #file: number;
  readonly #startedAt = performance.now();
  /** Attempted writes, by key and value. */
  readonly #writesByKey = new Map<string, Map<string, HistoryWrite>>();
  readonly #pendingCalls = new Set<string>();
  #lastCallId = 0;

  constructor(path: string) {
    this.#file = openSync(path, "w");
  }

  get nowMs(): number {
    return Math.round(performance.now() - this.#startedAt);
  }

  /** Runs a client call and records its duration and error. */
  async call<T>(
    { workload, operation, timeoutMs }: { workload: string; operation: string; timeoutMs: number },
    run: () => Promise<T>,
  ): Promise<{ readonly done: T } | { readonly failed: CallFailure }> {
    const atMs = this.nowMs;
    const name = `${++this.#lastCallId} ${workload} ${operation}`;
    this.#pendingCalls.add(name);
    let code: string | undefined;
    try {
      return { done: await run() };
    } catch (error) {
      const failed = classifyError(error);
      if (failed.isBug) this.violations.push(`${name}: ${failed.message}`);
      code = failed.code;
      return { failed };
    } finally {
      this.#pendingCalls.delete(name);
      const tookMs = this.nowMs - atMs;
      this.calls.push({ workload, atMs, tookMs, code });
      if (tookMs > timeoutMs + timeoutSlackMs) this.violations.push(`${name} took ${tookMs} ms`);
      this.append({ call: name, atMs, tookMs, code });
    }
  }

  /** Records a write before it is sent, because a read may see it before it is acknowledged. */
  beginWrite(write: Omit<HistoryWrite, "outcome">): HistoryWrite {
    const record: HistoryWrite = { ...write, outcome: "maybe" };
    this.writes.push(record);
    if (write.value !== undefined) {
      const known = this.#writesByKey.get(write.key) ?? new Map<string, HistoryWrite>();
      known.set(write.value, record);
      this.#writesByKey.set(write.key, known);
    }
    return record;
  }

  endWrite(write: HistoryWrite, outcome: HistoryWrite["outcome"]): void {
    write.outcome = outcome;
    this.append({ write: write.key, value: write.value, knew: write.knew, outcome });
  }

  /**
   * Checks the values that a read returned. Each value must have been written to `key`, and the
   * write must not have been rejected.
   */
  checkRead(key: string, values: readonly string[]): void {
    const known = this.#writesByKey.get(key);
    for (const value of values) {
      const write = known?.get(value);
      if (write === undefined)
        this.violations.push(`${key}: read ${value}, which was never written`);
      else if (write.outcome === "failed") {
        this.violations.push(`${key}: read ${value} from a rejected write`);
      }
    }
  }

  close(): void {
    for (const name of this.#pendingCalls) this.violations.push(`${name} never completed`);
    closeSync(this.#file);
  }

  append(entry: object): void {
    writeSync(this.#file, `${JSON.stringify(entry)}\n`);
  }
}

export interface CallFailure {
  readonly applied: Applied;
  readonly code: string;
  readonly message: string;
  /** True if no injected fault explains the error. */
  readonly isBug: boolean;
}

/** Errors that injected faults can cause. Any other error is a bug in the cluster or the test. */
const expectedCodes = new Set([
  "QUORUM_UNAVAILABLE",
  "SESSION_NOT_SATISFIED",
  "OVERLOADED",
  "NOT_READY",
  "HINTS_FULL",
  "DISK_FULL",
  "WRITE_TIMEOUT",
  "READ_TIMEOUT",
  "CONNECTION_LOST",
  "NO_ENDPOINT",
  "TOO_MANY_SIBLINGS",
  "CONFLICT",
  "LOG_FAILED",
  "IO",
  "TLS_FAILED",
]);

function classifyError(error: unknown): CallFailure {
  const { code, applied, message } = error as Partial<CallFailure>;
  const isExpected = code !== undefined && applied !== undefined && expectedCodes.has(code);
  return {
    applied: applied ?? "maybe",
    code: code ?? "none",
    message: isExpected ? String(message) : String(error instanceof Error ? error.stack : error),
    isBug: !isExpected,
  };
}

export interface CallCounts {
  readonly made: number;
  readonly done: number;
  /** Number of failed calls, by error code. */
  readonly failures: Readonly<Record<string, number>>;
  /** The longest time without a successful call. */
  readonly longestGapMs: number;
}

export function summarizeCalls(calls: readonly CallRecord[]): CallCounts {
  const failures: Record<string, number> = {};
  const ends: number[] = [];
  for (const { code, atMs, tookMs } of calls) {
    if (code === undefined) ends.push(atMs + tookMs);
    else failures[code] = (failures[code] ?? 0) + 1;
  }
  ends.sort((a, b) => a - b);
  const gaps = ends.map((at, i) => at - (ends[i - 1] ?? at));
  const longestGapMs = gaps.reduce((longest, gap) => Math.max(longest, gap), 0);
  return { made: calls.length, done: ends.length, failures, longestGapMs };
}

/**
 * Classifies a write for the checker. After an error, the outcome is "maybe" unless the error
 * states whether the write was applied.
 */
export function writeOutcomeOf(failure: CallFailure | undefined): HistoryWrite["outcome"] {
  if (failure === undefined || failure.applied === "yes") return "acked";
  return failure.applied === "no" ? "failed" : "maybe";
}
