/**
 * Runs a node's store and repairs its damaged tables and blob files:
 *
 * 1. Write the replacement tables while the store keeps serving.
 * 2. Queue new work, close the store, and durably mark the affected partitions as rebuilding.
 * 3. Install the replacement tables.
 * 4. Open a new store, which has new actor IDs and rebuilds its Merkle trees and counts. It also
 *    rebuilds the key index if that may have lost entries.
 * 5. Report the damage until anti-entropy has refilled the partitions.
 *
 * If the damage loses no key, the store stays open.
 *
 * Only a partition with another owner is rebuilt. In any other partition, reads and writes of the
 * lost keys keep failing (sole-copies.ts). Steps 2 to 5 follow when the operator accepts the loss.
 */

import { assert } from "../../../native-free-engine/base/assert.ts";
import { type EngineError, isFileDamage } from "../../../native-free-engine/errors.ts";
import { type Engine, isEngineError } from "../../../native-free-engine/index.ts";
import {
  isDiskFullError,
  type LostKeys,
  type TableLoss,
  TableRepair,
} from "../../../native-free-engine/online-repair.ts";
import type {
  DamagedTable,
  RefillState,
  ScrubAction,
  ScrubReport,
} from "../../core/base/damage.ts";
import type { Partition } from "../../core/base/ids.ts";
import type { Key } from "../../core/base/key.ts";
import type { StoreWork } from "../../core/events.ts";
import { decodeRing } from "../../core/protocol/ring.ts";
import type { Versions } from "../../core/versions/versions.ts";
import { messageOf } from "../../errors.ts";
import { affectsKeyIndex, invalidateKeyIndex, isIndexComplete } from "../key-index.ts";
import { kindData, metaKey } from "../keyspace.ts";
import type { OutcomeCallback } from "../outcomes.ts";
import { Store, type StoreOptions } from "../store.ts";
import {
  affectedPartitions,
  type DamageEntry,
  loadDamageLog,
  markRebuilding,
  saveDamageLog,
  toDamageEntries,
  toTableLoss,
} from "./damage-log.ts";
import { restoreFromReturnedFiles } from "./returned-files.ts";
import { Scrubber, type ScrubSettings } from "./scrubber.ts";
import { rangesOfPartitions, type SoleCopies, splitLosses } from "./sole-copies.ts";

type HealerLog = Record<"warn" | "error", (event: string, fields: Record<string, unknown>) => void>;

interface HealerOptions extends StoreOptions {
  readonly scrub: ScrubSettings;
  /** Must start a rebuild of the partition before it returns. */
  onDataRemoved(partition: Partition): void;
  refillState(partition: Partition): RefillState;
}

const tickMs = 250;
/** Delay after a failed quarantine, for example on a full disk. */
const retryMs = 10_000;

export class Healer {
  /** The engine must be opened with this object. */
  readonly repair: TableRepair;
  readonly #log: HealerLog;
  readonly #mayRepair: boolean;
  #opened: { store: Store; options: HealerOptions; scrubber: Scrubber } | undefined;
  #entries: readonly DamageEntry[] = [];
  #hasUnsavedEntries = false;
  #damageFound = 0;
  /** Set from a request to accept the loss until its scrub has ended and the keys are given up. */
  #isAcceptingLoss = false;
  #acceptFailure: string | undefined;
  /** Cached, because each tick checks these partitions. */
  #lostPartitions: { lostKeys: readonly LostKeys[]; partitions: readonly Partition[] } | undefined;
  /** Work that arrived while the store was being replaced. */
  #queuedWork: [StoreWork, OutcomeCallback][] | undefined;
  #runningTick: Promise<void> | undefined;
  #cancelTimer: (() => void) | undefined;
  #isClosed = false;

  /** Without `mayRepair`, nothing is scrubbed or quarantined, and reads of damaged data keep failing. */
  constructor(log: HealerLog, mayRepair = true) {
    this.#log = log;
    this.#mayRepair = mayRepair;
    this.repair = new TableRepair({
      metadataEnd: Uint8Array.of(kindData),
      onDamage: ({ file, problem }) => {
        this.#damageFound += 1;
        log.error("node.damage", { file, why: problem });
      },
      onError: (error) => this.#logFailure(error),
    });
  }

  /**
   * Restores the keys of files that were put back, and quarantines the damage found as the engine
   * opened. Call before reading any node metadata.
   */
  async recover(engine: Engine): Promise<void> {
    if (!this.#mayRepair) return;
    await this.#restoreLostKeys(engine).catch((error: unknown) => this.#logFailure(error));
    try {
      while (this.repair.pending.length > 0) await this.#quarantine(engine, async () => {});
    } catch (error) {
      if (isEngineError(error, "CORRUPTION")) throw error;
      this.#logFailure(error);
    }
  }

  async open(options: HealerOptions): Promise<void> {
    const { engine, partitions, scrub } = options;
    await this.repair.saveMetadata();
    this.#entries = loadDamageLog(this.repair);
    if (this.#mayRepair && this.#entries.length > 0) await this.#listUnrefilledKeys(engine);
    await markRebuilding(engine, this.#entries, partitions);
    const scrubber = new Scrubber({
      engine,
      repair: this.repair,
      settings: scrub,
      onError: (error) => this.#logFailure(error),
    });
    this.#opened = { store: await this.#openStore(options), options, scrubber };
    if (this.#mayRepair) this.#scheduleTick(tickMs);
  }

  /** Whether a partition has only one owner. The engine must be open. */
  get hasSoleCopies(): boolean {
    return this.#soleCopies().ranges.length > 0;
  }

  /** See `Store.run`. */
  run(work: StoreWork, done: OutcomeCallback): void {
    if (this.#queuedWork === undefined) this.#state.store.run(work, done);
    else this.#queuedWork.push([work, done]);
  }

  readDirectly(key: Key): Versions | undefined {
    return this.#queuedWork === undefined ? this.#state.store.readDirectly(key) : undefined;
  }

  deliverOutcomes(): void {
    this.#state.store.deliverOutcomes();
  }

  /** The current store. A quarantine replaces it. */
  get store(): Pick<Store, "isLarge" | "finishScanWithin" | "waitForSweeps"> {
    return this.#state.store;
  }

  statistics() {
    const { bytes, passes } = this.#state.scrubber.totals;
    return {
      damagedTables: this.#damagedTables().length,
      damageFound: this.#damageFound,
      scrubbedBytes: bytes,
      scrubPasses: passes,
    };
  }

  /** Stops repairs and closes the store. The engine stays open. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#cancelTimer?.();
    this.repair.stop();
    await this.#runningTick;
    const { scrubber, store } = this.#state;
    await scrubber.close();
    await this.#saveEntries().catch((error: unknown) => this.#logFailure(error));
    // Without a summary, the next start scans the data and finds the pending damage again.
    await (this.repair.pending.length > 0 ? store.close() : store.shutDown());
  }

  get #state() {
    assert(this.#opened !== undefined, "the store is not open");
    return this.#opened;
  }

  #openStore(options: HealerOptions): Promise<Store> {
    const healing = {
      onCorruption: (error: EngineError) => this.repair.report(error),
      damagedTables: () => this.#damagedTables(),
      scrub: (action: ScrubAction) => this.#scrub(action),
    };
    return Store.open({ ...options, healing });
  }

  #scheduleTick(ms: number): void {
    if (this.#isClosed) return;
    this.#cancelTimer = this.repair.clock.setBackgroundTimer?.(ms, () => {
      this.#runningTick = this.#tick().then(
        () => this.#scheduleTick(tickMs),
        (error: unknown) => {
          if (this.#isAcceptingLoss) this.#acceptFailure = messageOf(error);
          this.#isAcceptingLoss = false;
          this.#logFailure(error);
          this.#scheduleTick(retryMs);
        },
      );
      return this.#runningTick;
    });
  }

  async #tick(): Promise<void> {
    await this.#state.scrubber.tick();
    this.#updateEntries();
    await this.#saveEntries();
    const { engine, partitions } = this.#state.options;
    // The other owners can be removed before they have refilled a partition.
    if (affectedPartitions(this.#entries, partitions).some(this.#isSoleOwner))
      await this.#withClosedStore(() => this.#listUnrefilledKeys(engine));
    if (this.repair.pending.length > 0) await this.#quarantineOnline();
    await this.#releaseLostKeys();
  }

  async #restoreLostKeys(engine: Engine): Promise<void> {
    const { lostKeys } = this.repair;
    if (!(await restoreFromReturnedFiles(engine, this.repair))) return;
    if (loadDamageLog(this.repair).length === 0) this.repair.removeTrimmedFiles();
    for (const file of filesOf(lostKeys)) this.#log.warn("table.repaired", { file });
  }

  /** Makes reads fail in each quarantined range that awaits a refill, but has no other owner. */
  async #listUnrefilledKeys(engine: Engine): Promise<void> {
    // The index entries of those records may be gone.
    const sole = { ...this.#soleCopies(), isIndexComplete: false };
    const { lostKeys, refillable } = splitLosses(this.#entries.map(toTableLoss), sole);
    if (lostKeys.length === 0) return;
    await this.repair.setLostKeys([...this.repair.lostKeys, ...lostKeys]);
    // One call for all files could join their ranges across a partition that is now listed.
    this.#entries = refillable
      .flatMap((loss) => toDamageEntries([loss]))
      .filter(({ tokens }) => tokens.length > 0);
    await saveDamageLog(engine, this.#entries);
    this.#logLoss(lostKeys);
  }

  /** Stops failing reads if the loss is accepted, or every affected partition now has another owner. */
  async #releaseLostKeys(): Promise<void> {
    const { options, scrubber } = this.#state;
    const { engine } = options;
    const isAccepted =
      this.#isAcceptingLoss && !scrubber.progress.isRunning && this.repair.pending.length === 0;
    const { lostKeys } = this.repair;
    if (
      lostKeys.length > 0 &&
      (isAccepted || !this.#partitionsOf(lostKeys).some(this.#isSoleOwner))
    ) {
      const { refillable } = splitLosses(
        lostKeys.map((lost) => ({
          ...lost,
          ranges: lost.ranges.map((range) => ({ ...range, filter: undefined })),
        })),
        this.#soleCopies(),
      );
      const added = toDamageEntries(refillable).filter(({ tokens }) => tokens.length > 0);
      await this.#withClosedStore(async () => {
        for (const partition of this.#partitionsOf(lostKeys)) options.onDataRemoved(partition);
        this.#entries = [...this.#entries, ...added];
        await invalidateKeyIndex(engine);
        await saveDamageLog(engine, this.#entries);
        await this.repair.setLostKeys([]);
      });
      if (this.#entries.length === 0) this.repair.removeTrimmedFiles();
      for (const file of isAccepted ? filesOf(lostKeys) : [])
        this.#log.warn("table.loss-accepted", { file });
    }
    if (isAccepted) this.#isAcceptingLoss = false;
  }

  readonly #isSoleOwner = (partition: Partition): boolean =>
    this.#state.options.refillState(partition) === "no-other-replica";

  #partitionsOf(lostKeys: readonly LostKeys[]): readonly Partition[] {
    if (this.#lostPartitions?.lostKeys !== lostKeys) {
      const partitions = affectedPartitions(
        toDamageEntries(lostKeys),
        this.#state.options.partitions,
      );
      this.#lostPartitions = { lostKeys, partitions };
    }
    return this.#lostPartitions.partitions;
  }

  async #withClosedStore(change: () => Promise<void>): Promise<void> {
    this.#queuedWork = [];
    try {
      await this.#state.store.close();
      await change();
    } finally {
      await this.#reopenStore();
    }
  }

  /**
   * Before the store opens, the node's ID is unknown, so every partition with one owner counts. If
   * that owner is another node, `#releaseLostKeys` corrects this.
   */
  #soleCopies(): SoleCopies {
    const options = this.#opened?.options;
    const savedRing = options ? undefined : this.repair.readMetadata(metaKey("ring"));
    const isSole = options
      ? Array.from({ length: options.partitions }, (_, partition) => this.#isSoleOwner(partition))
      : ((savedRing && decodeRing(savedRing))?.owners.map(({ length }) => length === 1) ?? []);
    return {
      ranges: rangesOfPartitions(isSole),
      listed: this.repair.lostKeys,
      isIndexComplete: isIndexComplete(this.repair),
    };
  }

  #logLoss(lostKeys: readonly LostKeys[]): void {
    for (const file of filesOf(lostKeys)) this.#log.error("table.data-lost", { file });
  }

  async #quarantineOnline(): Promise<void> {
    const { options, store } = this.#state;
    const { engine, partitions } = options;
    try {
      await this.#quarantine(engine, async (added, losses) => {
        await store.closeSnapshots();
        if (store.isSettled && losses.every(({ ranges }) => ranges.length === 0)) return;
        this.#queuedWork = [];
        await store.close();
        for (const partition of affectedPartitions(added, partitions))
          options.onDataRemoved(partition);
      });
    } finally {
      if (this.#queuedWork !== undefined) await this.#reopenStore();
    }
    await this.repair.saveMetadata();
  }

  async #reopenStore(): Promise<void> {
    const state = this.#state;
    const { engine, partitions, onDataRemoved, onFatal } = state.options;
    try {
      if (!this.#isClosed) {
        state.store = await this.#openStore(state.options).catch(async (error: unknown) => {
          // Requests are queued, so quarantine more files only if the store cannot open otherwise.
          if (!isFileDamage(error) || !this.repair.report(error)) throw error;
          await this.recover(engine);
          for (const partition of affectedPartitions(this.#entries, partitions))
            onDataRemoved(partition);
          return this.#openStore(state.options);
        });
      }
    } catch (error) {
      onFatal?.(error);
    }
    const queued = this.#queuedWork ?? [];
    this.#queuedWork = undefined;
    for (const [work, done] of queued) state.store.run(work, done);
  }

  async #quarantine(
    engine: Engine,
    prepare: (added: readonly DamageEntry[], losses: readonly TableLoss[]) => Promise<void>,
  ): Promise<void> {
    let files: readonly string[] = [];
    let lostKeys: readonly LostKeys[] = [];
    await this.repair.quarantine(async (losses: readonly TableLoss[]) => {
      const split = splitLosses(losses, this.#soleCopies());
      [files, lostKeys] = [filesOf(losses), split.lostKeys];
      const unrefillable = new Set(filesOf(lostKeys));
      const added = toDamageEntries(split.refillable).filter(
        ({ file, tokens }) => tokens.length > 0 || !unrefillable.has(file),
      );
      await prepare(added, losses);
      const known = this.#opened === undefined ? loadDamageLog(this.repair) : this.#entries;
      const addedFiles = new Set(added.map(({ file }) => file));
      const others = known.filter(({ file }) => !addedFiles.has(file));
      this.#entries = [...others, ...added];
      // A rebuild of the index cannot pass lost records, so it waits for their release.
      const hasLostKeys = lostKeys.length + this.repair.lostKeys.length > 0;
      if (!hasLostKeys && losses.some(affectsKeyIndex)) await invalidateKeyIndex(engine);
      await saveDamageLog(engine, this.#entries);
      return lostKeys;
    });
    for (const file of files) this.#log.warn("table.quarantined", { file });
    this.#logLoss(lostKeys);
  }

  /** Removes the entries whose partitions are rebuilt. */
  #updateEntries(): void {
    if (this.#queuedWork !== undefined) return;
    const { partitions, refillState } = this.#state.options;
    // Thousands of blob files can affect the same partitions.
    const stateByPartition: RefillState[] = [];
    const stateOf = (partition: Partition) => {
      stateByPartition[partition] ??= refillState(partition);
      return stateByPartition[partition];
    };
    this.#entries = this.#entries.filter((entry) => {
      const affected = affectedPartitions([entry], partitions);
      if (affected.some((partition) => stateOf(partition) !== "done")) return true;
      this.#hasUnsavedEntries = true;
      this.#log.warn("table.repaired", { file: entry.file, partitions: affected.length });
      return false;
    });
  }

  async #saveEntries(): Promise<void> {
    if (!this.#hasUnsavedEntries) return;
    this.#hasUnsavedEntries = false;
    await saveDamageLog(this.#state.options.engine, this.#entries);
    if (this.#entries.length + this.repair.lostKeys.length === 0) this.repair.removeTrimmedFiles();
  }

  #damagedTables(): DamagedTable[] {
    this.#updateEntries();
    const tables = new Map<string, DamagedTable>();
    for (const { file, problem } of this.#entries)
      tables.set(file, { file, problem, state: "rebuilding" });
    for (const { file, problem } of this.repair.lostKeys)
      tables.set(file, { file, problem, state: "detected", hasNoReplica: true });
    for (const damage of this.repair.pending)
      tables.set(damage.file, { ...damage, state: "detected" });
    return [...tables.values()];
  }

  #scrub(action: ScrubAction): ScrubReport {
    const { scrubber } = this.#state;
    if (action === "accept-loss") this.#isAcceptingLoss = this.#mayRepair;
    if (action !== "poll") {
      this.#acceptFailure = undefined;
      scrubber.scrubNow();
    }
    const { progress } = scrubber;
    return {
      ...progress,
      isRunning: progress.isRunning || this.#isAcceptingLoss,
      failure: progress.failure ?? this.#acceptFailure ?? null,
      damagedTables: this.#damagedTables(),
    };
  }

  #logFailure(error: unknown): void {
    // The node logs `disk.full`. That is a failed repair only if a file awaits quarantine.
    if (isDiskFullError(error) && this.repair.pending.length === 0) return;
    // The node reports LOG_FAILED as the reason why it stops.
    if (!isEngineError(error, "CLOSED") && !isEngineError(error, "LOG_FAILED"))
      this.#log.error("table.repair-failed", { why: messageOf(error) });
  }
}

function filesOf(damage: readonly { readonly file: string }[]): string[] {
  return [...new Set(damage.map(({ file }) => file))];
}
