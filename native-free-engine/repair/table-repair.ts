/**
 * Online table repair, for a caller that can refill lost keys from replicas. An engine opened with
 * a `TableRepair` stays writable when it finds a damaged table, and the caller quarantines it.
 */
import { assert } from "../base/assert.ts";
import { compare } from "../base/bytes.ts";
import { tableName } from "../base/file-names.ts";
import type { RepairHooks } from "../base/repair-hooks.ts";
import type { EngineComponents } from "../components.ts";
import type { Clock } from "../env/clock.ts";
import { corruptionError, type DamageLocation, EngineError, isTableDamage } from "../errors.ts";
import { removeTrimmedTables } from "../recovery/lost-directory.ts";
import { checkFileSize } from "../recovery/recovery.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import { MetadataCopy } from "./metadata-copy.ts";
import { discardOutputs, planQuarantine } from "./quarantine.ts";
import type { LostRange } from "./rewrite-table.ts";
import { scrubTable } from "./scrub-table.ts";

export interface TableDamage {
  readonly file: string;
  readonly problem: string;
}

export interface TableLoss extends TableDamage {
  readonly ranges: readonly LostRange[];
}

interface TableRepairOptions {
  /** Keys below this one are also saved outside the tables, and survive a quarantine. */
  readonly metadataEnd: Uint8Array;
  /** Called once for each damaged table. */
  onDamage(damage: TableDamage): void;
  /** Called if the copy of the metadata cannot be saved. */
  onError(error: unknown): void;
}

export class TableRepair implements RepairHooks {
  readonly #options: TableRepairOptions;
  /** The first problem found in each table that awaits quarantine, by file number. */
  readonly #problems = new Map<number, string>();
  #attached: { components: EngineComponents; copy: MetadataCopy } | undefined;
  #isStopped = false;

  constructor(options: TableRepairOptions) {
    this.#options = options;
  }

  get clock(): Clock {
    return this.#engine.components.clock;
  }

  /** The live tables. */
  get tables(): readonly TableInfo[] {
    return this.#engine.components.tree.tableSet.version.levels.flat();
  }

  /** The damaged tables that await quarantine. */
  get pending(): readonly TableDamage[] {
    return [...this.#problems].map(([number, problem]) => ({ file: tableName(number), problem }));
  }

  /** Called by the engine as it opens. Reports missing and truncated tables. */
  async attach(components: EngineComponents): Promise<void> {
    this.#attached = { components, copy: new MetadataCopy(components, this.#options.metadataEnd) };
    for (const table of this.tables) {
      try {
        checkFileSize(components.disk, components.directory, {
          name: tableName(table.number),
          bytes: table.bytes,
        });
      } catch (error) {
        this.#onReadError(error);
      }
    }
    await this.saveMetadata();
  }

  /** Marks the live tables at the error's `place` as damaged. */
  report(error: EngineError): boolean {
    const place: DamageLocation | undefined = error.place;
    const files = place?.tables ?? [place?.file];
    for (const { number } of this.tables) {
      if (files.includes(tableName(number))) this.#markDamaged(number, error.message);
    }
    return this.#problems.size > 0;
  }

  /** Verifies a table's checksums. Reports and returns the damage, if any. */
  async scrub(
    table: TableInfo,
    onRead: (bytes: number) => Promise<void>,
  ): Promise<TableDamage | undefined> {
    const { components } = this.#engine;
    try {
      await scrubTable(components, table, onRead);
      return undefined;
    } catch (error) {
      // A compaction may have deleted the file in the meantime.
      if (components.tree.tableSet.handle(table.number) === undefined) return undefined;
      if (!isTableDamage(error)) throw error;
      this.report(error);
      return { file: tableName(table.number), problem: error.message };
    }
  }

  /**
   * Replaces the damaged tables. Keys in the lost ranges read as absent afterwards, so
   * `beforeInstall` must durably record the ranges. After a failure, the call can be repeated.
   */
  async quarantine(beforeInstall: (losses: readonly TableLoss[]) => Promise<void>): Promise<void> {
    const { components } = this.#engine;
    const { scheduler } = components;
    await scheduler.runExclusively(async () => {
      const damaged = new Set(this.#problems.keys());
      const plan = await planQuarantine(components, damaged, (ms) => this.pause(ms));
      const losses = [...plan.lostRanges].map(([number, ranges]) => {
        const file = tableName(number);
        const problem = this.#problems.get(number) ?? `${file}: a block is unreadable`;
        this.#markDamaged(number, problem);
        return { file, problem, ranges };
      });
      try {
        await this.#restoreMetadata(losses);
        await beforeInstall(losses);
      } catch (error) {
        discardOutputs(components, plan.edit);
        throw error;
      }
      await scheduler.installEdit(plan.edit).catch((error: unknown) => {
        scheduler.fail(error);
        throw error;
      });
      for (const number of this.#problems.keys()) {
        if (components.tree.tableSet.handle(number) === undefined) this.#problems.delete(number);
      }
      scheduler.isCompactionPaused = false;
    });
  }

  /** Deletes the intact tables that quarantines kept in `lost/`. Damaged tables stay there. */
  removeTrimmedTables(): void {
    const { disk, directory } = this.#engine.components;
    removeTrimmedTables(disk, directory);
  }

  /** Reads a metadata key, even while a damaged table that may hold it awaits quarantine. */
  readMetadata(key: Uint8Array): Uint8Array | undefined {
    return this.#engine.copy.read(key);
  }

  /** Updates the copy of the metadata. Never rejects. */
  saveMetadata(): Promise<void> {
    return this.#engine.copy.save().catch((error: unknown) => this.#onReadError(error));
  }

  /** Sleeps between two steps of long work. Rejects if the work must stop. */
  async pause(ms = 0): Promise<void> {
    await this.clock.sleep(ms);
    if (this.#isStopped) throw new EngineError("CLOSED", "the engine is closing");
    const { failure } = this.#engine.components.scheduler;
    if (failure !== undefined) throw failure;
  }

  /** Cancels running scrubs and quarantines at their next pause. */
  stop(): void {
    this.#isStopped = true;
  }

  async beforeFlush(): Promise<void> {
    // Recovery can start a flush before `attach`, which saves the copy itself.
    if (this.#attached !== undefined) await this.saveMetadata();
  }

  beforeClose(): Promise<void> {
    this.stop();
    return this.saveMetadata();
  }

  get #engine() {
    assert(this.#attached !== undefined, "the engine is not open");
    return this.#attached;
  }

  #markDamaged(number: number, problem: string): void {
    if (this.#problems.has(number)) return;
    this.#problems.set(number, problem);
    this.#options.onDamage({ file: tableName(number), problem });
  }

  #onReadError(error: unknown): void {
    if (isTableDamage(error)) this.report(error);
    else this.#options.onError(error);
  }

  async #restoreMetadata(losses: readonly TableLoss[]): Promise<void> {
    const holdsMetadata = ({ gte }: LostRange) => compare(gte, this.#options.metadataEnd) < 0;
    const affected = losses.filter(({ ranges }) => ranges.some(holdsMetadata));
    if (affected.length === 0) return;
    const { copy } = this.#engine;
    const loss = affected.find(({ file }) => !copy.covers(file));
    if (loss === undefined) return copy.restore();
    const problem = "the damaged blocks hold node metadata, and METADATA has no up-to-date copy";
    throw corruptionError({ file: loss.file }, `${problem}; replace the node`);
  }
}
