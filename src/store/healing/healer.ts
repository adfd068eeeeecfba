/**
 * Runs a node's store and repairs its damaged tables and blob files:
 *
 * 1. Write the replacement tables, and find the lost records (lost-records.ts), while the store keeps serving.
 * 2. Queue new work, close the store, and durably mark the affected partitions as rebuilding.
 * 3. Install the replacement tables.
 * 4. Open a new store, which has new actor IDs and rebuilds its Merkle trees and counts. It also
 *    rebuilds the key index, which makes the two entries of each key agree again.
 * 5. Report the damage, and fail reads of the lost keys, until anti-entropy has refilled them
 *    (unrefilled-keys.ts).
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
import type { StoreWork } from "../../core/events.ts";
import { messageOf } from "../../errors.ts";
import type {
  DamagedTable,
  RefillState,
  ScrubAction,
  ScrubReport,
} from "../../model/base/damage.ts";
import type { Partition } from "../../model/base/ids.ts";
import type { RingState } from "../../model/ring/ring-state.ts";
import { decodeRing } from "../../protocol/codec/ring.ts";
import { kindData, metaKey } from "../encoding/keyspace.ts";
import { layoutOf } from "../encoding/placement.ts";
import type { OutcomeCallback } from "../outcomes.ts";
import { invalidateKeyIndex, isIndexComplete, lacksHeaders } from "../state/key-index.ts";
import { Store, type StoreOptions } from "../store.ts";
import {
  affectedPartitions,
  coverIncompleteReplicas,
  type DamageEntry,
  loadDamageLog,
  markRebuilding,
  saveDamageLog,
  toDamageEntries,
  toTableLoss,
  withoutPartitions,
} from "./damage-log.ts";
import { findLostRecords, losesKeyEntries, losesTokenEntries } from "./lost-records.ts";
import { restoreFromReturnedFiles } from "./returned-files.ts";
import { Scrubber, type ScrubSettings } from "./scrubber.ts";
import { rangesOfPartitions, type SoleCopies, splitLosses } from "./sole-copies.ts";
import { UnrefilledKeys } from "./unrefilled-keys.ts";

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
  #opened:
    | { store: Store; options: HealerOptions; scrubber: Scrubber; unrefilledKeys: UnrefilledKeys }
    | undefined;
  #entries: readonly DamageEntry[] = [];
  #hasUnsavedEntries = false;
  /** The partitions in which the last check found keys that no owner has refilled. */
  #unrefillable: ReadonlySet<Partition> = new Set();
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
    const unrefilledKeys = new UnrefilledKeys({ ...options, entries: () => this.#entries });
    const store = await this.#openStore(options, unrefilledKeys);
    this.#opened = { store, options, scrubber, unrefilledKeys };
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

  /** They are closed while the store is being replaced. */
  get newestRecords(): Store["newestRecords"] {
    return this.#state.store.newestRecords;
  }

  /** Undefined while the store is being replaced. */
  get reads(): Store["reads"] | undefined {
    return this.#queuedWork === undefined ? this.#state.store.reads : undefined;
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

  #openStore(options: HealerOptions, unrefilledKeys = this.#state.unrefilledKeys): Promise<Store> {
    const healing = {
      unrefilledKeys,
      onCorruption: (error: EngineError) => this.repair.report(error),
      damagedTables: () => this.#damagedTables(),
      scrub: (action: ScrubAction) => this.#scrub(action),
    };
    return Store.open({ ...options, healing, isReadOnly: !this.#mayRepair });
  }

  #scheduleTick(ms: number): void {
    if (this.#isClosed) return;
    this.#cancelTimer = this.repair.clock.setBackgroundTimer?.(ms, () => {
      this.#runningTick = this.#tick().then(
        () => this.#scheduleTick(tickMs),
        (error: unknown) => {
          if (isFileDamage(error)) this.repair.report(error);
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
    const { scrubber } = this.#state;
    await scrubber.tick();
    this.#updateEntries();
    await this.#saveEntries();
    const { engine, partitions } = this.#state.options;
    // The other owners can be removed before they have refilled a partition.
    if (affectedPartitions(this.#entries, partitions).some(this.#isSoleOwner))
      await this.#withClosedStore(() => this.#listUnrefilledKeys(engine));
    if (this.repair.pending.length > 0) await this.#quarantineOnline();
    const isAccepted =
      this.#isAcceptingLoss && !scrubber.progress.isRunning && this.repair.pending.length === 0;
    await (isAccepted ? this.#giveUpUnrefilledKeys() : this.#checkUnrefilledKeys());
    await this.#releaseLostKeys(isAccepted);
    if (isAccepted) this.#isAcceptingLoss = false;
  }

  /** Checks the keys of each partition once, after its rebuild has ended without a source. */
  async #checkUnrefilledKeys(): Promise<void> {
    const { unrefilledKeys, options } = this.#state;
    const { withoutSource } = unrefilledKeys;
    const unchecked = withoutSource.filter((partition) => !this.#unrefillable.has(partition));
    this.#unrefillable = new Set(withoutSource.filter((one) => this.#unrefillable.has(one)));
    if (unchecked.length === 0) return;
    const refilled = await unrefilledKeys.findRefilled(unchecked, () => this.repair.pause());
    const reported = new Set(filesOf(this.#entriesIn(this.#unrefillable)));
    this.#unrefillable = new Set(withoutSource.filter((partition) => !refilled.has(partition)));
    this.#entries = this.#entries.map((one) =>
      withoutPartitions(one, refilled, options.partitions),
    );
    this.#hasUnsavedEntries = true;
    this.#logLoss(this.#entriesIn(this.#unrefillable).filter(({ file }) => !reported.has(file)));
  }

  /** A partition that is still rebuilding keeps its entries, because an owner may yet refill it. */
  async #giveUpUnrefilledKeys(): Promise<void> {
    const { unrefilledKeys, options } = this.#state;
    const givenUp = new Set(unrefilledKeys.withoutSource);
    if (givenUp.size === 0) return;
    const files = filesOf(this.#entriesIn(givenUp));
    this.#entries = this.#entries
      .map((entry) => withoutPartitions(entry, givenUp, options.partitions))
      .filter(({ tokens }) => tokens.length > 0);
    this.#hasUnsavedEntries = true;
    await this.#saveEntries();
    for (const file of files) this.#log.warn("table.loss-accepted", { file });
  }

  #entriesIn(wanted: ReadonlySet<Partition>): DamageEntry[] {
    const { partitions } = this.#state.options;
    return this.#entries.filter((entry) =>
      affectedPartitions([entry], partitions).some((partition) => wanted.has(partition)),
    );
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
  async #releaseLostKeys(isAccepted: boolean): Promise<void> {
    const { options } = this.#state;
    const { engine } = options;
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
    const isSole = options
      ? Array.from({ length: options.partitions }, (_, partition) => this.#isSoleOwner(partition))
      : (this.#savedRing()?.owners.map(({ length }) => length === 1) ?? []);
    return {
      ranges: rangesOfPartitions(isSole),
      listed: this.repair.lostKeys,
      isIndexComplete: isIndexComplete(this.repair),
    };
  }

  #savedRing(): RingState | undefined {
    const savedRing = this.repair.readMetadata(metaKey("ring"));
    return savedRing && decodeRing(savedRing);
  }

  #logLoss(losses: readonly { readonly file: string }[]): void {
    for (const file of filesOf(losses)) this.#log.error("table.data-lost", { file });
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
      const sole = this.#soleCopies();
      const search = {
        engine,
        sole,
        lacksHeaders: lacksHeaders(this.repair),
        pause: () => this.repair.pause(),
      };
      const { usesKeyEntries } = layoutOf(this.#savedRing(), false);
      const split = splitLosses(
        usesKeyEntries ? await findLostRecords(search, losses) : losses,
        sole,
      );
      [files, lostKeys] = [filesOf(losses), split.lostKeys];
      const unrefillable = new Set(filesOf(lostKeys));
      const keepsIndex = sole.isIndexComplete && !losses.some(losesKeyEntries);
      // Each lost record keeps one of its two entries, unless both kinds have losses.
      const hasAllHeaders = sole.isIndexComplete && !search.lacksHeaders;
      const isIndexed = keepsIndex || (hasAllHeaders && !losses.some(losesTokenEntries));
      const entries = toDamageEntries(split.refillable)
        .filter(({ file, tokens }) => tokens.length > 0 || !unrefillable.has(file))
        .map((entry) => ({ ...entry, isIndexed }));
      const partitions = this.#opened?.options.partitions ?? this.#savedRing()?.owners.length;
      // A node without a ring has no replicas.
      const added = partitions
        ? coverIncompleteReplicas(entries, this.repair, partitions)
        : entries;
      await prepare(added, losses);
      const known = this.#opened === undefined ? loadDamageLog(this.repair) : this.#entries;
      const addedFiles = new Set(added.map(({ file }) => file));
      const others = known.filter(({ file }) => !addedFiles.has(file));
      const kept = keepsIndex ? others : others.map((entry) => ({ ...entry, isIndexed: false }));
      this.#entries = [...kept, ...added];
      // A rebuild of the index cannot pass lost records, so it waits for their release.
      const hasLostKeys = lostKeys.length + this.repair.lostKeys.length > 0;
      const losesEntries = losses.some((loss) => losesTokenEntries(loss) || losesKeyEntries(loss));
      if (!hasLostKeys && losesEntries) await invalidateKeyIndex(engine);
      await saveDamageLog(engine, this.#entries);
      return lostKeys;
    });
    for (const file of files) this.#log.warn("table.quarantined", { file });
    this.#logLoss(lostKeys);
  }

  /** Removes the entries of each file whose partitions are all refilled. */
  #updateEntries(): void {
    if (this.#queuedWork !== undefined) return;
    const { partitions, refillState } = this.#state.options;
    // Thousands of blob files can affect the same partitions.
    const stateByPartition: RefillState[] = [];
    const stateOf = (partition: Partition) => {
      stateByPartition[partition] ??= refillState(partition);
      return stateByPartition[partition];
    };
    const repaired = new Set<string>();
    for (const [file, entries] of Map.groupBy(this.#entries, (entry) => entry.file)) {
      const affected = affectedPartitions(entries, partitions);
      if (affected.some((partition) => stateOf(partition) !== "done")) continue;
      repaired.add(file);
      this.#hasUnsavedEntries = true;
      this.#log.warn("table.repaired", { file, partitions: affected.length });
    }
    if (repaired.size > 0) this.#entries = this.#entries.filter(({ file }) => !repaired.has(file));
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
    const unrefillable = this.#entriesIn(this.#unrefillable);
    for (const { file, problem } of [...unrefillable, ...this.repair.lostKeys])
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
