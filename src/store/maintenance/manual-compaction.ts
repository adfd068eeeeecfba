/**
 * Runs an operator's compaction in the background. It can outlast any request deadline, so the
 * operator polls `report` for its result.
 */
import type { Engine } from "../../../native-free-engine/index.ts";
import type { StorageReport } from "../../core/events.ts";
import { messageOf } from "../../errors.ts";

export class ManualCompaction {
  readonly #engine: Engine;
  #status: Omit<StorageReport, "engine"> = { compaction: "none" };

  constructor(engine: Engine) {
    this.#engine = engine;
  }

  /** Starts a full compaction, unless one is running. */
  start(): void {
    if (this.#status.compaction === "running") return;
    this.#status = { compaction: "running" };
    this.#engine.compact().then(
      () => {
        this.#status = { compaction: "done" };
      },
      (error: unknown) => {
        this.#status = { compaction: "failed", compactionError: messageOf(error) };
      },
    );
  }

  report(): StorageReport {
    const stats = this.#engine.stats();
    return {
      ...this.#status,
      engine: { ...stats, backgroundError: stats.backgroundError?.message },
    };
  }
}
