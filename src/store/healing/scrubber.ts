/** Reads all tables and blob files, periodically or on request, to find damage in unread data. */
import type { TableDamage, TableRepair } from "../../../native-free-engine/online-repair.ts";
import type { ScrubProgress } from "../../core/base/damage.ts";
import { messageOf } from "../../errors.ts";

export interface ScrubSettings {
  /** Read rate of the background scrub. 0 disables it. */
  readonly scrubBytesPerSecond: number;
  /** Pause before each background pass. */
  readonly scrubIntervalMs: number;
}

/** Sleeps are split into steps of this length, so that a low rate does not delay shutdown. */
const sleepMsMax = 100;

export class Scrubber {
  /** Bytes read and passes completed since the node started. */
  readonly totals = { bytes: 0, passes: 0 };
  readonly #repair: TableRepair;
  readonly #settings: ScrubSettings;
  readonly #onError: (error: unknown) => void;
  readonly #runningPasses = new Set<Promise<void>>();
  #nextPassAt: number;
  #requestedPass = newProgress();

  constructor(repair: TableRepair, settings: ScrubSettings, onError: (error: unknown) => void) {
    this.#repair = repair;
    this.#settings = settings;
    this.#onError = onError;
    this.#nextPassAt = repair.clock.elapsed() + settings.scrubIntervalMs;
    this.#requestedPass.failure = "the node restarted during the scrub";
  }

  /** The state of the latest pass that `scrubNow` started. */
  get progress(): ScrubProgress {
    return this.#requestedPass;
  }

  /** Starts a background pass if one is due. */
  tick(): void {
    const rate = this.#settings.scrubBytesPerSecond;
    const isDue =
      this.#runningPasses.size === 0 && this.#repair.clock.elapsed() >= this.#nextPassAt;
    if (rate > 0 && isDue) this.#start(rate);
  }

  /** Starts a pass without a rate limit, unless one is running. */
  scrubNow(): void {
    if (!this.#requestedPass.isRunning) this.#requestedPass = this.#start(Number.POSITIVE_INFINITY);
  }

  async idle(): Promise<void> {
    await Promise.all(this.#runningPasses);
  }

  #start(bytesPerSecond: number): Progress {
    const progress = { ...newProgress(), isRunning: true };
    const pass = this.#scrubAll(progress, bytesPerSecond)
      .catch((error: unknown) => {
        progress.failure = messageOf(error);
        this.#onError(error);
      })
      .finally(() => {
        progress.isRunning = false;
        this.#runningPasses.delete(pass);
        this.#nextPassAt = this.#repair.clock.elapsed() + this.#settings.scrubIntervalMs;
      });
    this.#runningPasses.add(pass);
    return progress;
  }

  async #scrubAll(progress: Progress, bytesPerSecond: number): Promise<void> {
    const repair = this.#repair;
    const onRead = async (bytes: number): Promise<void> => {
      progress.bytes += bytes;
      this.totals.bytes += bytes;
      for (let ms = (1000 * bytes) / bytesPerSecond; ms >= 0; ms -= sleepMsMax)
        await repair.pause(Math.min(ms, sleepMsMax));
    };
    for (const table of repair.tables) {
      const damage = await repair.scrub(table, onRead);
      if (damage !== undefined) progress.problems.push(damage);
      progress.tables += 1;
    }
    for (const file of repair.blobFiles) {
      const damage = await repair.scrubBlobFile(file, onRead);
      if (damage !== undefined) progress.problems.push(damage);
      progress.blobFiles += 1;
    }
    await repair.saveMetadata();
    this.totals.passes += 1;
  }
}

type Progress = ReturnType<typeof newProgress>;

function newProgress() {
  const problems: TableDamage[] = [];
  return {
    isRunning: false,
    tables: 0,
    blobFiles: 0,
    bytes: 0,
    problems,
    failure: null as string | null,
  };
}
