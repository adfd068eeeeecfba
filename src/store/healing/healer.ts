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
 */

import { assert } from "../../../native-free-engine/base/assert.ts";
import { type EngineError, isFileDamage } from "../../../native-free-engine/errors.ts";
import { type Engine, isEngineError } from "../../../native-free-engine/index.ts";
import {
  isDiskFullError,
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
import type { Versions } from "../../core/versions/versions.ts";
import { messageOf } from "../../errors.ts";
import { affectsKeyIndex, invalidateKeyIndex } from "../key-index.ts";
import { kindData } from "../keyspace.ts";
import type { OutcomeCallback } from "../outcomes.ts";
import { Store, type StoreOptions } from "../store.ts";
import {
  affectedPartitions,
  type DamageEntry,
  loadDamageLog,
  markRebuilding,
  saveDamageLog,
  toDamageEntries,
} from "./damage-log.ts";
import { Scrubber, type ScrubSettings } from "./scrubber.ts";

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

  /** Quarantines the damage found as the engine opened. Call before reading any node metadata. */
  async recover(engine: Engine): Promise<void> {
    if (!this.#mayRepair) return;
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
    if (this.repair.pending.length > 0) await this.#quarantineOnline();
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
    let added: readonly DamageEntry[] = [];
    await this.repair.quarantine(async (losses: readonly TableLoss[]) => {
      added = toDamageEntries(losses);
      await prepare(added, losses);
      const known = this.#opened === undefined ? loadDamageLog(this.repair) : this.#entries;
      const addedFiles = new Set(added.map(({ file }) => file));
      const others = known.filter(({ file }) => !addedFiles.has(file));
      this.#entries = [...others, ...added];
      if (losses.some(affectsKeyIndex)) await invalidateKeyIndex(engine);
      await saveDamageLog(engine, this.#entries);
    });
    for (const { file } of added) this.#log.warn("table.quarantined", { file });
  }

  /** Removes the entries whose partitions are rebuilt, and marks those that cannot be refilled. */
  #updateEntries(): void {
    if (this.#queuedWork !== undefined) return;
    const { partitions, refillState } = this.#state.options;
    // Thousands of blob files can affect the same partitions.
    const stateByPartition: RefillState[] = [];
    const stateOf = (partition: Partition) => {
      stateByPartition[partition] ??= refillState(partition);
      return stateByPartition[partition];
    };
    this.#entries = this.#entries.flatMap((entry) => {
      const affected = affectedPartitions([entry], partitions);
      const states = affected.map(stateOf);
      const isLost = states.includes("no-other-replica");
      if (entry.isLost || (!isLost && states.includes("rebuilding"))) return [entry];
      this.#hasUnsavedEntries = true;
      const fields = { file: entry.file, partitions: affected.length };
      if (isLost) this.#log.error("table.data-lost", fields);
      else this.#log.warn("table.repaired", fields);
      return isLost ? [{ ...entry, isLost }] : [];
    });
  }

  async #saveEntries(): Promise<void> {
    if (!this.#hasUnsavedEntries) return;
    this.#hasUnsavedEntries = false;
    await saveDamageLog(this.#state.options.engine, this.#entries);
    if (this.#entries.length === 0) this.repair.removeTrimmedFiles();
  }

  #damagedTables(): DamagedTable[] {
    this.#updateEntries();
    const tables = new Map<string, DamagedTable>();
    for (const { file, problem, isLost } of this.#entries)
      tables.set(file, { file, problem, state: isLost ? "lost" : "rebuilding" });
    for (const damage of this.repair.pending)
      tables.set(damage.file, { ...damage, state: "detected" });
    return [...tables.values()];
  }

  #scrub(action: ScrubAction): ScrubReport {
    const { scrubber } = this.#state;
    if (action === "accept-loss") {
      for (const { file, isLost } of this.#entries)
        if (isLost) this.#log.warn("table.loss-accepted", { file });
      this.#entries = this.#entries.filter(({ isLost }) => !isLost);
      this.#hasUnsavedEntries = true;
    }
    if (action !== "poll") scrubber.scrubNow();
    return { ...scrubber.progress, damagedTables: this.#damagedTables() };
  }

  #logFailure(error: unknown): void {
    // The node logs `disk.full`. That is a failed repair only if a file awaits quarantine.
    if (isDiskFullError(error) && this.repair.pending.length === 0) return;
    // The node reports LOG_FAILED as the reason why it stops.
    if (!isEngineError(error, "CLOSED") && !isEngineError(error, "LOG_FAILED"))
      this.#log.error("table.repair-failed", { why: messageOf(error) });
  }
}
