/**
 * Keeps an engine without replicas writable after a compaction finds a damaged table. The table is
 * quarantined, and reads of its lost keys fail until a salvage (manifest/lost-keys.ts).
 */
import { parseFileName, tableName } from "../base/file-names.ts";
import type { EngineComponents } from "../components.ts";
import { isDiskFullError } from "../env/disk-space.ts";
import { type DamageLocation, EngineError, isTransientError } from "../errors.ts";
import { planQuarantine } from "./quarantine.ts";

/** Delay after a quarantine that failed temporarily, for example on a full disk. */
const retryMs = 10_000;

export class StandaloneRepair {
  readonly #components: EngineComponents;
  #isRunning = false;

  constructor(components: EngineComponents) {
    this.#components = components;
  }

  /** Starts a quarantine of the live tables that `error` names. Returns false if it names none. */
  report(error: EngineError): boolean {
    // Compaction resumes after the running quarantine, and then finds any other damage again.
    if (this.#isRunning) return true;
    const place: DamageLocation | undefined = error.place;
    const { tableSet } = this.#components.tree;
    const damaged = (place?.tables ?? [place?.file ?? ""]).filter((file) => {
      const { number } = parseFileName(file);
      return file === tableName(number) && tableSet.handle(number) !== undefined;
    });
    if (damaged.length === 0) return false;
    this.#isRunning = true;
    void this.#run(new Set(damaged), error.message);
    return true;
  }

  /** Never rejects. A lasting failure stops writes, and shows in the next write's error. */
  async #run(damaged: ReadonlySet<string>, problem: string): Promise<void> {
    const { scheduler, errors, clock } = this.#components;
    try {
      await scheduler.runExclusively(() => this.#quarantine(damaged, problem));
    } catch (error) {
      if (scheduler.isStopping) return;
      if (isDiskFullError(error) || isTransientError(error))
        clock.setBackgroundTimer?.(retryMs, () => this.#run(damaged, problem));
      else errors.stopWrites(error);
    }
  }

  async #quarantine(damaged: ReadonlySet<string>, problem: string): Promise<void> {
    const { tree, versions, errors } = this.#components;
    await this.#pause();
    const plan = await planQuarantine(this.#components, damaged, (ms) => this.#pause(ms));
    const added = [...plan.lostRanges]
      .filter(([, ranges]) => ranges.length > 0)
      .map(([file, ranges]) => ({
        file,
        problem: damaged.has(file) ? problem : `${file}: a block is unreadable`,
        ranges,
        filter: ranges[0]!.filter,
      }));
    const lostKeys = [...(tree.tableSet.version.lostKeys ?? []), ...added];
    await versions.installEdit({ ...plan.edit, lostKeys });
    errors.isAwaitingRepair = false;
    this.#isRunning = false;
    const outcome =
      added.length === 0
        ? "no key was lost"
        : 'reads of its lost keys fail until you restore a checkpoint or run "kvctl salvage"';
    process.emitWarning(`${problem}; the table was moved to lost/, and ${outcome}`, {
      code: "EVERWRITE_TABLE_DAMAGED",
    });
  }

  async #pause(ms = 0): Promise<void> {
    const { clock, scheduler, errors } = this.#components;
    await clock.sleep(ms);
    if (scheduler.isStopping) throw new EngineError("CLOSED", "the engine is closing");
    if (errors.failure !== undefined) throw errors.failure;
  }
}
