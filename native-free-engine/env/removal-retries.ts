/**
 * Repeats the failed deletions in a database's directory. Without this, a file that another program
 * holds for a moment would keep its space until the next open.
 */
import { parseFileName } from "../base/file-names.ts";
import { hasCode, isBusyError, isSystemError } from "../errors.ts";
import type { Clock } from "./clock.ts";
import { type Disk, forwardingDisk } from "./disk.ts";
import { TransientRetries } from "./retries.ts";

const retryIntervalMs = 1_000;

export class RemovalRetries {
  /** A failed deletion through this disk still throws, and is then repeated in the background. */
  readonly disk: Disk;
  readonly #clock: Clock;
  readonly #directory: string;
  readonly #errorsByPath = new Map<string, unknown>();
  #runningRetry: Promise<void> = Promise.resolve();
  #cancelTimer: (() => void) | undefined;
  #isStopped = false;

  constructor(disk: Disk, clock: Clock, directory: string) {
    this.#clock = clock;
    this.#directory = directory;
    this.disk = {
      ...forwardingDisk(disk),
      // A new file under a reused name, such as CURRENT.tmp, must not be deleted.
      openSync: (path, mode) => {
        const file = disk.openSync(path, mode);
        if (mode === "create") this.#errorsByPath.delete(path);
        return file;
      },
      renameSync: (from, to) => {
        disk.renameSync(from, to);
        this.#errorsByPath.delete(to);
      },
      removeSync: (path) => {
        try {
          disk.removeSync(path);
        } catch (error) {
          this.#recordAndThrow(path, error);
        }
      },
      remove: (path) => disk.remove(path).catch((error) => this.#recordAndThrow(path, error)),
    };
  }

  /** Repeats each failed deletion once. Never rejects. */
  retry(): Promise<void> {
    this.#runningRetry = this.#runningRetry.then(async () => {
      for (const path of [...this.#errorsByPath.keys()]) await this.#remove(path).catch(() => {});
    });
    return this.#runningRetry;
  }

  /** Waits a limited time for busy files. The next open deletes the rest. Never rejects. */
  async stop(waitMsMax?: number): Promise<void> {
    this.#isStopped = true;
    this.#cancelTimer?.();
    for (const retries = new TransientRetries(this.#clock); ;) {
      await this.retry();
      const error = [...this.#errorsByPath.values()].find(isBusyError);
      if (error === undefined || !(await retries.wait(error, waitMsMax))) return;
    }
  }

  async #remove(path: string): Promise<void> {
    if (!this.#errorsByPath.delete(path)) return;
    // Only numbered files are large, and only their names cannot be reused during the call.
    if (parseFileName(path.slice(this.#directory.length + 1)).number > 0)
      await this.disk.remove(path);
    else this.disk.removeSync(path);
  }

  #recordAndThrow(path: string, error: unknown): never {
    const isInDirectory = path.slice(0, path.lastIndexOf("/")) === this.#directory;
    if (isInDirectory && isSystemError(error) && !hasCode(error, "ENOENT")) {
      this.#errorsByPath.set(path, error);
      this.#scheduleRetry();
    }
    throw error;
  }

  #scheduleRetry(): void {
    if (this.#isStopped) return;
    this.#cancelTimer ??= this.#clock.setBackgroundTimer?.(retryIntervalMs, () => {
      this.#cancelTimer = undefined;
      return this.retry();
    });
  }
}
