/** The state of one backup command: its file, its cancellation signal and its progress line. */

import type { Invocation } from "../cli/command.ts";
import { warn } from "../cli/output.ts";
import { createProgress, type Progress, progressBar } from "../cli/progress.ts";
import { count, parseByteRate, parseTimeout } from "../cli/units.ts";
import type { EntryLine } from "../data/entry-lines.ts";
import { PrefixOption } from "./prefix-option.ts";
import { RateLimiter } from "./rate-limiter.ts";

/** Timeout of one attempt of a request. A key may have 16 MiB of siblings, and all owners are read. */
export const attemptMs = 30_000;

export class BackupJob {
  readonly invocation: Invocation;
  readonly path: string;
  readonly signal: AbortSignal;
  /** The value of --wait, if given. */
  readonly waitMs: number | undefined;
  /** The values of --bucket, if given. */
  readonly selectedBuckets: ReadonlySet<string> | undefined;
  /** The value of --prefix, if given. */
  readonly prefix: PrefixOption | undefined;
  /** Enforces --rate, if given. */
  readonly rateLimiter: RateLimiter | undefined;
  readonly progress: Progress;
  /** Set once the backup is known to lack values or a snapshot. The command then exits 9. */
  isIncomplete = false;

  constructor(invocation: Invocation, path: string, signal: AbortSignal) {
    const { wait, bucket, rate } = invocation.options;
    this.invocation = invocation;
    this.path = path;
    this.signal = signal;
    this.waitMs = typeof wait === "string" ? parseTimeout(wait) : undefined;
    this.selectedBuckets = Array.isArray(bucket) ? new Set(bucket) : undefined;
    this.prefix = PrefixOption.parse(invocation.options);
    const bytesPerSecond = typeof rate === "string" ? parseByteRate(rate) : 0;
    this.rateLimiter = bytesPerSecond > 0 ? new RateLimiter(bytesPerSecond, signal) : undefined;
    this.progress = createProgress(invocation.output);
  }

  /** True if --bucket and --prefix include the entry. */
  selects({ bucket = "", key }: EntryLine): boolean {
    return this.selectedBuckets?.has(bucket) !== false && this.prefix?.matches(key) !== false;
  }

  reportProgress(verb: string, done: number, unit: "keys" | "bytes", total?: number): void {
    this.progress.update(() => {
      if (!total) return `${verb} ${count(done)} ${unit}`;
      return `${progressBar(done / total, 24)} ${verb} ${count(done)} of ${count(total)} ${unit}`;
    });
  }

  warnOfIncompleteBackup(code: "NO_SNAPSHOT" | "UNMERGED_KEY", message: string): void {
    this.isIncomplete = true;
    this.warn(code, message);
  }

  warn(code: string, message: string): void {
    warn(this.invocation.output, { code, message });
  }
}
