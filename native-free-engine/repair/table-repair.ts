/**
 * Online repair of tables and blob files, for a caller that may refill lost keys from replicas. An
 * engine opened with a `TableRepair` stays writable when it finds a damaged file, and the caller
 * quarantines it.
 */
import type { Engine } from "../api.ts";
import { assert } from "../base/assert.ts";
import { compare } from "../base/bytes.ts";
import { blobName, tableName } from "../base/file-names.ts";
import type { RepairHooks } from "../base/repair-hooks.ts";
import { type BlobFileUsage, blobUsage } from "../blob/usage.ts";
import type { EngineComponents } from "../components.ts";
import type { Clock } from "../env/clock.ts";
import {
  corruptionError,
  type DamageLocation,
  EngineError,
  hasCode,
  isBusyError,
  isFileDamage,
} from "../errors.ts";
import type { LostKeys } from "../manifest/lost-keys.ts";
import { type LiveFile, liveFiles, type Version } from "../manifest/version.ts";
import { removeTrimmedFiles } from "../recovery/lost-directory.ts";
import { checkFileSize } from "../recovery/recovery.ts";
import type { TableInfo } from "../sstable/table-info.ts";
import type { LostRange } from "./lost-range.ts";
import { MetadataCopy } from "./metadata-copy.ts";
import { discardOutputs, planQuarantine } from "./quarantine.ts";
import {
  createQuarantineCheckpoint,
  findQuarantineCheckpoint,
  removeQuarantineCheckpoint,
} from "./quarantine-checkpoint.ts";
import { scrubBlobFile } from "./scrub-blob-file.ts";
import { scrubTable } from "./scrub-table.ts";

export interface TableDamage {
  readonly file: string;
  readonly problem: string;
}

export interface TableLoss extends TableDamage {
  readonly ranges: readonly LostRange[];
}

/** Opens another database on the same disk. */
type OpenReadOnly = (directory: string) => Promise<Engine>;

type OnRead = (bytes: number, nextOffset: number) => Promise<void>;

/** A live table or blob file. */
export interface ScrubbedFile extends LiveFile {
  readonly kind: "table" | "blob";
  readonly number: number;
  /** Verifies the checksums from `startOffset` on. Reports and returns the damage, if any. */
  scrub(onRead: OnRead, startOffset?: number): Promise<TableDamage | undefined>;
}

interface TableRepairOptions {
  /** Keys below this one are also saved outside the tables, and survive a quarantine. */
  readonly metadataEnd: Uint8Array;
  /** Called once for each damaged file. */
  onDamage(damage: TableDamage): void;
  /** Called if the copy of the metadata cannot be saved. */
  onError(error: unknown): void;
}

export class TableRepair implements RepairHooks {
  readonly #options: TableRepairOptions;
  /** The first problem found in each file that awaits quarantine, by file name. */
  readonly #problems = new Map<string, string>();
  /** Cached, because each failed read is reported and a version can have thousands of files. */
  #liveFiles: { version: Version; names: ReadonlySet<string> } | undefined;
  #attached:
    | { components: EngineComponents; copy: MetadataCopy; openReadOnly: OpenReadOnly }
    | undefined;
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

  /** The live blob files. */
  get blobFiles(): readonly BlobFileUsage[] {
    return [...blobUsage(this.tables).values()];
  }

  /** The live tables and blob files. */
  get files(): readonly ScrubbedFile[] {
    const { components } = this.#engine;
    const tables = this.tables.map((table) =>
      this.#toScrubbedFile("table", table, (...args) => scrubTable(components, table, ...args)),
    );
    const blobFiles = this.blobFiles.map((file) =>
      this.#toScrubbedFile("blob", file, (...args) => scrubBlobFile(components, file, ...args)),
    );
    return [...tables, ...blobFiles];
  }

  /** The damaged files that await quarantine. */
  get pending(): readonly TableDamage[] {
    return [...this.#problems].map(([file, problem]) => ({ file, problem }));
  }

  /** The keys of quarantined files whose reads fail with CORRUPTION. */
  get lostKeys(): readonly LostKeys[] {
    return this.#engine.components.tree.tableSet.version.lostKeys ?? [];
  }

  /** Durably replaces `lostKeys`. A key that is no longer listed reads as absent. */
  async setLostKeys(lostKeys: readonly LostKeys[]): Promise<void> {
    const { versions } = this.#engine.components;
    await versions.installEdit({ added: [], removed: [], lostKeys });
    if (lostKeys.length > 0) return;
    // Releases before 0.7.0 refuse a manifest in which any record lists lost keys.
    await versions.rollManifest();
    removeQuarantineCheckpoint(this.#engine.components);
  }

  /**
   * Opens the tables as they were before `lostKeys` was listed. Returns undefined unless the damaged
   * files have been put back. Deletes a checkpoint that a salvage or a crash has left behind.
   */
  async openCheckpoint(): Promise<Engine | undefined> {
    const { components, openReadOnly } = this.#engine;
    if (this.lostKeys.length === 0) removeQuarantineCheckpoint(components);
    const directory = findQuarantineCheckpoint(components, this.lostKeys);
    return directory === undefined ? undefined : openReadOnly(directory);
  }

  /** Called by the engine as it opens. Reports missing and truncated files. */
  async attach(components: EngineComponents, openReadOnly: OpenReadOnly): Promise<void> {
    this.#attached = {
      components,
      copy: new MetadataCopy(components, this.#options.metadataEnd),
      openReadOnly,
    };
    const files = liveFiles(components.tree.tableSet.version);
    for (const file of files) {
      try {
        checkFileSize(components.disk, components.directory, file);
      } catch (error) {
        // The scrubber checks a busy file later. EACCES usually lasts, so report it now.
        if (!isBusyError(error) || hasCode(error, "EACCES")) this.#onReadError(error);
      }
    }
    // The copy stands in only for tables and blob files, and each flush saves it first.
    if (files.length > 0) await this.saveMetadata();
  }

  /** Marks the live files at the error's `place` as damaged. */
  report(error: EngineError): boolean {
    const place: DamageLocation | undefined = error.place;
    for (const file of place?.tables ?? [place?.file]) {
      if (file !== undefined && this.#isLive(file)) this.#markDamaged(file, error.message);
    }
    return this.#problems.size > 0;
  }

  /**
   * Replaces the damaged files. `beforeInstall` returns the keys to add to `lostKeys`. The other keys
   * in the lost ranges read as absent afterwards, so it must durably record their ranges. After a
   * failure, the call can be repeated.
   */
  async quarantine(
    beforeInstall: (losses: readonly TableLoss[]) => Promise<readonly LostKeys[] | undefined>,
  ): Promise<void> {
    const { components } = this.#engine;
    const { scheduler, versions, errors } = components;
    await scheduler.runExclusively(async () => {
      const damaged = new Set(this.#problems.keys());
      const plan = await planQuarantine(components, damaged, (ms) => this.pause(ms));
      const losses = [...plan.lostRanges].map(([file, ranges]) => {
        const problem = this.#problems.get(file) ?? `${file}: a block is unreadable`;
        this.#markDamaged(file, problem);
        return { file, problem, ranges };
      });
      let lostKeys: readonly LostKeys[];
      try {
        await this.#restoreMetadata(losses);
        lostKeys = [...this.lostKeys, ...((await beforeInstall(losses)) ?? [])];
        if (this.lostKeys.length === 0 && lostKeys.length > 0)
          await createQuarantineCheckpoint(components, lostKeys);
      } catch (error) {
        discardOutputs(components, plan.edit);
        throw error;
      }
      await versions.installEdit({ ...plan.edit, lostKeys }).catch((error: unknown) => {
        errors.fail(error);
        throw error;
      });
      for (const file of this.#problems.keys()) {
        if (!this.#isLive(file)) this.#problems.delete(file);
      }
      errors.isAwaitingRepair = false;
    });
  }

  /** Deletes the intact files that quarantines kept in `lost/`. Damaged files stay there. */
  removeTrimmedFiles(): void {
    const { disk, directory } = this.#engine.components;
    removeTrimmedFiles(disk, directory);
  }

  /** Reads a metadata key, even while a damaged file that may hold it awaits quarantine. */
  readMetadata(key: Uint8Array): Uint8Array | undefined {
    return this.#engine.copy.read(key);
  }

  /** Updates the copy of the metadata. Never rejects. */
  saveMetadata(): Promise<void> {
    const onError = (error: unknown) => this.#onReadError(error);
    return this.#engine.copy.save(onError).catch(onError);
  }

  /** Sleeps between two steps of long work. Rejects if the work must stop. */
  async pause(ms = 0): Promise<void> {
    await this.clock.sleep(ms);
    if (this.#isStopped) throw new EngineError("CLOSED", "the engine is closing");
    const { failure } = this.#engine.components.errors;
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

  #isLive(file: string): boolean {
    const { version } = this.#engine.components.tree.tableSet;
    if (this.#liveFiles?.version !== version)
      this.#liveFiles = { version, names: new Set(liveFiles(version).map(({ name }) => name)) };
    return this.#liveFiles.names.has(file);
  }

  #toScrubbedFile(
    kind: ScrubbedFile["kind"],
    { number, bytes }: TableInfo | BlobFileUsage,
    verify: (onRead: OnRead, startOffset: number) => Promise<void>,
  ): ScrubbedFile {
    const name = kind === "table" ? tableName(number) : blobName(number);
    const scrub = (onRead: OnRead, startOffset = 0) => {
      const onReadIfLive: OnRead = async (...args) => {
        await onRead(...args);
        // An open file keeps its disk space, and a slow scrub can take minutes per file.
        if (!this.#isLive(name)) throw new EngineError("CLOSED", `${name} has been deleted`);
      };
      return this.#damageFrom(name, verify(onReadIfLive, startOffset));
    };
    return { kind, name, number, bytes, scrub };
  }

  async #damageFrom(file: string, scrubbed: Promise<void>): Promise<TableDamage | undefined> {
    try {
      await scrubbed;
      return undefined;
    } catch (error) {
      // A compaction may have deleted the file in the meantime.
      if (!this.#isLive(file)) return undefined;
      if (!isFileDamage(error)) throw error;
      this.report(error);
      return { file, problem: error.message };
    }
  }

  #markDamaged(file: string, problem: string): void {
    if (this.#problems.has(file)) return;
    this.#problems.set(file, problem);
    this.#engine.components.summaryFile.invalidate();
    this.#options.onDamage({ file, problem });
  }

  #onReadError(error: unknown): void {
    if (isFileDamage(error)) this.report(error);
    else this.#options.onError(error);
  }

  async #restoreMetadata(losses: readonly TableLoss[]): Promise<void> {
    const holdsMetadata = ({ gte }: LostRange) => compare(gte, this.#options.metadataEnd) < 0;
    const affected = losses.filter(({ ranges }) => ranges.some(holdsMetadata));
    if (affected.length === 0) return;
    const { copy } = this.#engine;
    const loss = affected.find(({ file }) => !copy.covers(file));
    if (loss === undefined) return copy.restore();
    const problem = "the damaged file holds node metadata, and METADATA has no up-to-date copy";
    throw corruptionError({ file: loss.file }, `${problem}; replace the node`);
  }
}
