/**
 * Executes the core's `StoreWork` on an engine. The store allocates dots, applies writes in
 * order, and maintains Merkle trees and hint counts. Durability follows the engine's setting.
 *
 * `run` never throws or calls back synchronously. Outcomes may arrive in any order, but a write
 * reported as `durable` is visible to every later read.
 */

import { assert, unreachable } from "../../native-free-engine/base/assert.ts";
import { changeLogBytesDefault } from "../../native-free-engine/base/change-log.ts";
import {
  dateNow,
  performance,
  setTimeout,
  sleep,
} from "../../native-free-engine/base/real-timers.ts";
import { type EngineError, isFileDamage } from "../../native-free-engine/errors.ts";
import type { Engine, WriteOptions } from "../../native-free-engine/index.ts";
import {
  diskSpaceOf,
  lacksSpaceForPut,
  reclaimIfLow,
} from "../../native-free-engine/online-repair.ts";
import type { StoreOutcome, StoreWork, StoreWorkOf } from "../core/events.ts";
import { ClusterError, toError } from "../errors.ts";
import type { DamagedTable, ScrubAction, ScrubReport } from "../model/base/damage.ts";
import { failed } from "../model/base/failure.ts";
import type { Actor, Partition } from "../model/base/ids.ts";
import { findBucket } from "../model/ring/buckets.ts";
import { isSoleMember, type RingState } from "../model/ring/ring-state.ts";
import { VectorPruner } from "../model/versions/vector-pruner.ts";
import { decodeRing } from "../protocol/codec/ring.ts";
import { ActorTable } from "./encoding/actor-table.ts";
import { decodeRecordKey, metaKey, rangeOfPartition } from "./encoding/keyspace.ts";
import { type Layout, layoutOf, mayOmitHeaders } from "./encoding/placement.ts";
import { ensureStoreFormat, ringWrites } from "./encoding/store-format.ts";
import { scanBatches } from "./engine/scan-batches.ts";
import { storeBytesOf } from "./engine/store-bytes.ts";
import { countKeys } from "./listings/count-keys.ts";
import { DiscardedRecords, type SaveDiscarded } from "./listings/discarded-records.ts";
import { ExpiredRanges } from "./listings/expired-ranges.ts";
import { hasValue } from "./listings/find-value.ts";
import { readHintedRows } from "./listings/hinted-rows.ts";
import { readFilteredPage, readRangePage, readTransferPage } from "./listings/listings.ts";
import { LiveKeys, type LiveKeysDeps } from "./listings/live-keys.ts";
import { PageReader } from "./listings/pages.ts";
import { StoreSnapshots } from "./listings/snapshots.ts";
import { type Checkpointer, StoreCheckpoints } from "./maintenance/checkpoints.ts";
import { ManualCompaction } from "./maintenance/manual-compaction.ts";
import { StartupScan } from "./maintenance/startup-scan.ts";
import { loadSummary, saveSummary } from "./maintenance/summary.ts";
import { StoreGc } from "./maintenance/tombstone-gc.ts";
import { isFatal, type OutcomeCallback, OutcomeQueue } from "./outcomes.ts";
import { LocalReads } from "./reads/local-reads.ts";
import { ViewPages } from "./reads/view-pages.ts";
import { NewestRecords } from "./records/newest-records.ts";
import { StoreReader } from "./records/reads.ts";
import { RecordStore } from "./records/record-store.ts";
import { StoreWriter } from "./records/writes.ts";
import { DotAllocator } from "./state/dot-allocator.ts";
import { ExpiryHorizons } from "./state/expiry-horizons.ts";
import { GcStatistics } from "./state/gc-statistics.ts";
import { GcWatermarks } from "./state/gc-watermarks.ts";
import { HintCounts } from "./state/hint-counts.ts";
import {
  type IndexProgress,
  KeyIndex,
  lacksHeadersWrite,
  listIndexedBuckets,
  loadLacksHeaders,
  openProgress,
} from "./state/key-index.ts";
import { MerkleTrees } from "./state/merkle-trees.ts";
import { StoredLocks } from "./state/stored-locks.ts";
import { SweptWatermarks } from "./state/swept-watermarks.ts";
import type { StoreClock, StoreContext, UnrefilledKeysView } from "./store-context.ts";
import { ChangeFeed } from "./watch/change-feed.ts";

export interface StoreOptions {
  /** The caller opens and closes the engine. The store needs exclusive use of it. */
  readonly engine: Engine;
  /** The ring's partition count, a power of two. */
  readonly partitions: number;
  /** Returns a globally unique actor ID: 64 bits of time and randomness, as 16 hex digits. */
  readonly newActor: () => Actor;
  /** Default: the system's clocks. */
  readonly clock?: StoreClock;
  /** Paces the startup scan, and waits for stale locks. Default: the system's timers. */
  readonly sleep?: (ms: number) => Promise<void>;
  /** Paces the checks of open views. Default: a timer that does not keep the process alive. */
  readonly idleSleep?: (ms: number) => Promise<void>;
  /** A smaller store saves no summary, because a scan costs about as much. Default: 8 MiB. */
  readonly summaryStoreBytesMin?: number;
  /** GC leaves the causal metadata on a record with more bytes of values. Default: 256. */
  readonly rewrittenValueBytesMax?: number;
  /** Lets a sole member store less, at the cost of a background task before it can list keys in token order. */
  readonly mayOmitHeaders?: boolean;
  /** If true, the engine keeps its writes in memory, so the store converts no record. */
  readonly isReadOnly?: boolean;
  /** The conversion of old records frees their space each time it has moved this many bytes. Default: 64 MiB. */
  readonly conversionStepBytes?: number;
  /** From this size of its tables, the store offers transfers in key order. Default: the size of the block cache. */
  readonly keyOrderTransferBytesMin?: number;
  /** The size of the log that watches follow. Default: 16 MiB. */
  readonly changeLogBytes?: number | undefined;
  /** Called once if the engine can no longer write. The node must then restart. */
  readonly onFatal?: (error: unknown) => void;
  /** Called when the startup scan finds unreadable data. `partition` is undefined for hints. */
  readonly onDamage?: (partition: Partition | undefined, error: unknown) => void;
  /** Connects the store to the repair of damaged tables (healing/healer.ts). */
  readonly healing?: {
    readonly unrefilledKeys: UnrefilledKeysView;
    onCorruption(error: EngineError): void;
    damagedTables(): readonly DamagedTable[];
    scrub(action: ScrubAction): ScrubReport;
  };
  /** Without this option, checkpoint requests fail. */
  readonly checkpoint?: Checkpointer;
  /** Saves the values that a consistent bucket has discarded. Without this option, they are only counted. */
  readonly saveDiscarded?: SaveDiscarded;
  /** Maximum total size of the hints stored for one unreachable node. Default: 1 GiB. */
  readonly hintBytesMax?: number;
  /** Maximum version vector entries. Truncation can cause false conflicts. Default: no limit. */
  readonly vectorEntriesMax?: number;
}

/** The store operations that `#run` completes with callbacks. The others use promises. */
type CallbackWorkKind =
  | ("read-batch" | "write-batch" | "merge" | "replicate")
  | ("tree" | "occupied" | "renew-actor" | "read-gc-states" | "read-watermark")
  | ("changes" | "end-poll");

const defaultClock: StoreClock = { now: () => dateNow(), elapsed: () => performance.now() };
const hintBytesMaxDefault = 1 << 30;
const summaryStoreBytesMinDefault = 8 << 20;
/** Above this size, the usual 15 bytes of causal metadata are under 6% of a record. */
const rewrittenValueBytesMaxDefault = 256;
/** A clean stop flushes a larger memtable, so that the next start does not replay its WAL. */
const unflushedBytesMax = 1 << 20;
const keysPerDeleteBatch = 256;

export class Store {
  /** The executor reads and writes through this object. */
  readonly newestRecords: NewestRecords;
  /** The listings, counts and reads of several keys of a sole member. */
  readonly reads: LocalReads;
  /** The saved ring. */
  #ring: RingState | undefined;
  readonly #viewPages: ViewPages;
  /** Partitions whose local data is being deleted. */
  readonly #droppingPartitions = new Set<Partition>();
  readonly #context: StoreContext;
  readonly #outcomes: OutcomeQueue;
  readonly #healing: StoreOptions["healing"];
  readonly #checkpoints: StoreCheckpoints;
  readonly #gc: StoreGc;
  readonly #compaction: ManualCompaction;
  readonly #records: RecordStore;
  readonly #discarded: DiscardedRecords;
  readonly #writer: StoreWriter;
  readonly #reader: StoreReader;
  readonly #pageReader: PageReader;
  readonly #liveKeys: LiveKeys;
  readonly #expiredRanges: ExpiredRanges;
  readonly #snapshots: StoreSnapshots;
  /** Undefined if the store loaded the summary of a clean stop. */
  readonly #startupScan: StartupScan | undefined;
  readonly #summaryStoreBytesMin: number;
  readonly #keyOrderTransferBytesMin: number | undefined;
  /** Set by a failed write, which the trees and counts may include although the engine does not. */
  #hasFailedWrite = false;
  readonly #onFatal: (error: unknown) => void;
  /** False for good once something has needed the headers. */
  #mayOmitHeaders: boolean;
  #hasFailed = false;
  #isClosed = false;

  /** Opens the store. Rejects if `ensureStoreFormat` does not accept the database. */
  static async open(options: StoreOptions): Promise<Store> {
    await ensureStoreFormat(options.engine);
    const { engine, partitions } = options;
    const actors = await ActorTable.load(engine);
    const watermarks = await GcWatermarks.load(engine, actors, partitions);
    const horizons = await ExpiryHorizons.load(
      engine,
      options.clock ?? defaultClock,
      options.sleep ?? sleep,
    );
    // The healer reopens the store of a running node, which must survive an unreadable ring.
    const saved = await engine.get(metaKey("ring")).catch(() => undefined);
    const ring = saved && decodeRing(saved);
    horizons.mayAdvance = mayAdvanceHorizons(ring);
    const layout = layoutOf(ring, options.vectorEntriesMax !== undefined);
    const index = {
      progress: await openProgress(engine),
      lacksHeaders: await loadLacksHeaders(engine),
    };
    const store = new Store(options, actors, watermarks, horizons, layout, index);
    store.#ring = ring;
    await store.#followLayout(layout);
    return store;
  }

  private constructor(
    options: StoreOptions,
    actors: ActorTable,
    watermarks: GcWatermarks,
    horizons: ExpiryHorizons,
    layout: Layout,
    index: { readonly progress: IndexProgress; readonly lacksHeaders: boolean },
  ) {
    const { engine, partitions, newActor, vectorEntriesMax } = options;
    const { onDamage = () => {}, onFatal = () => {} } = options;
    assert(Number.isInteger(Math.log2(partitions)), "partition count must be a power of two");
    this.#onFatal = onFatal;
    this.#mayOmitHeaders = options.mayOmitHeaders === true && !options.isReadOnly;
    this.#healing = options.healing;
    this.#outcomes = new OutcomeQueue(options.healing?.onCorruption);
    this.#compaction = new ManualCompaction(engine);
    this.#keyOrderTransferBytesMin = options.keyOrderTransferBytesMin;
    this.#summaryStoreBytesMin = options.summaryStoreBytesMin ?? summaryStoreBytesMinDefault;
    const context: StoreContext = {
      engine,
      clock: options.clock ?? defaultClock,
      partitions,
      watermarks,
      horizons,
      swept: new SweptWatermarks(watermarks, partitions),
      rewrittenValueBytesMax: options.rewrittenValueBytesMax ?? rewrittenValueBytesMaxDefault,
      pruner: new VectorPruner(),
      dotAllocator: new DotAllocator(newActor, partitions),
      trees: new MerkleTrees(partitions),
      gcStats: new GcStatistics(partitions),
      hints: new HintCounts(options.hintBytesMax ?? hintBytesMaxDefault, partitions),
      locks: new StoredLocks(),
      index: new KeyIndex(index.progress, index.lacksHeaders, {
        engine,
        actors,
        isReadOnly: options.isReadOnly === true,
        usesKeyEntries: () => this.#records.layout.usesKeyEntries,
        stopOmittingHeaders: () => this.#stopOmittingHeaders(),
        repairEntries: (keys) => this.#writer.repairEntries(keys),
        moveRecords: (keys) => this.#writer.moveRecords(keys),
        sleep: options.sleep,
        compactedBytesMin: options.conversionStepBytes,
        onError: (error) => this.#reportIfFatal(error),
      }),
      changes: new ChangeFeed({
        partitions,
        capacityBytes: options.changeLogBytes ?? changeLogBytesDefault,
        elapsed: () => context.clock.elapsed(),
        sleep: options.sleep ?? sleep,
        newId: newActor,
        now: () => context.clock.now(),
        read: (key) => this.#records.readForWatch(key),
        mayBeWriting: (key) => this.#records.cache.mayHave(key),
        list: (bucket, range, limit) =>
          readRangePage(context, {
            kind: "range",
            query: { bucket, range, limit, reverse: false, keysOnly: true },
            partitions: Array.from({ length: partitions }, (_, partition) => partition),
            bytes: Number.POSITIVE_INFINITY,
          }),
        onReadError: (error) => {
          if (isFileDamage(error)) this.#healing?.onCorruption(error);
        },
      }),
      unrefilledKeys: options.healing?.unrefilledKeys,
      decode: (bytes, past, start, end) => this.#records.decode(bytes, past, start, end),
      decodeMetadata: (entry, past) => this.#records.decodeMetadata(entry, past),
    };
    this.#context = context;
    const onFailure = (error: unknown): void => {
      context.pruner.clear();
      if (!(error instanceof ClusterError && error.code === "CLOSED")) this.#hasFailedWrite = true;
      this.#reportIfFatal(error);
    };
    const listingDeps: LiveKeysDeps = {
      isSound: () => !this.#isClosed && !this.#hasFailedWrite,
      pendingKeysOf: (bucket) =>
        [...this.#records.cache.records()].flatMap(({ key }) =>
          key.bucket === bucket ? [key.bytes] : [],
        ),
      waitForWrites: (bucket) => this.#writer.waitForWrites(bucket),
      ...context,
    };
    const isSoleMember = (): boolean => this.#records.layout.unindexedDeletes === "all";
    const isWriting = (): boolean => !this.#records.cache.isEmpty;
    const liveKeys = new LiveKeys(listingDeps);
    const expiredRanges = new ExpiredRanges({ isSoleMember, isWriting, ...listingDeps });
    this.#liveKeys = liveKeys;
    this.#expiredRanges = expiredRanges;
    this.#records = new RecordStore({
      actors,
      onFailure,
      layout,
      liveKeys,
      expiredRanges,
      ...context,
    });
    const [records, outcomes] = [this.#records, this.#outcomes];
    const discarded = new DiscardedRecords(context, options.saveDiscarded);
    this.#discarded = discarded;
    this.#writer = new StoreWriter({ vectorEntriesMax, records, outcomes, discarded, ...context });
    const isClosed = (): boolean => this.#isClosed;
    this.newestRecords = new NewestRecords({ actors, records, outcomes, isClosed, ...context });
    this.#reader = new StoreReader({ records, outcomes, ...context });
    this.#pageReader = new PageReader(context);
    this.#snapshots = new StoreSnapshots(context);
    this.reads = new LocalReads({
      actors,
      expiredRanges,
      isSound: listingDeps.isSound,
      idleSleep: options.idleSleep ?? unreferencedSleep,
      bucketEpochOf: (bucket) =>
        (this.#ring && findBucket(this.#ring, bucket)?.consistency?.createdIn) ?? 0,
      toCallerError: (error) => {
        const { code, message } = outcomes.toFailure(error);
        return toError(failed(code, message));
      },
      ...context,
    });
    this.#viewPages = new ViewPages({ reads: this.reads, newId: newActor, ...context });
    this.#checkpoints = new StoreCheckpoints(context, options.checkpoint);
    const hasSummary = loadSummary(context);
    context.index.start();
    this.#startupScan = hasSummary
      ? undefined
      : new StartupScan({
          onDamage: (partition, error) => {
            if (isFileDamage(error)) this.#healing?.onCorruption(error);
            onDamage(partition, error);
          },
          onScanned: (partition) => this.#gc.resumeSweep(partition),
          sleep: options.sleep ?? sleep,
          ...context,
        });
    this.#gc = new StoreGc({
      writes: this.#writer,
      records,
      hintsCounted: this.#startupScan?.hintsCounted ?? Promise.resolve(),
      isClosed,
      onFailure,
      ...context,
    });
    if (this.#startupScan !== undefined) return;
    for (let partition = 0; partition < partitions; partition++) this.#gc.resumeSweep(partition);
  }

  /** Runs `work` and passes its outcome to `done`. A `write-batch` has two outcomes. */
  run(work: StoreWork, done: OutcomeCallback): void {
    try {
      if (this.#isClosed) throw new ClusterError("CLOSED", "the store is closed");
      this.#run(work, done);
    } catch (error) {
      this.#outcomes.fail(done, error);
    }
  }

  deliverOutcomes(): void {
    this.#outcomes.deliverPending();
  }

  /** Resolves when the conversion of old records has finished or stopped, or cannot start yet. */
  converted(): Promise<void> {
    return this.#context.index.converted();
  }

  /** Resolves when the startup scan and the build of the key index have finished. */
  async ready(): Promise<void> {
    await this.#startupScan?.done;
    await this.#context.index.built();
  }

  /**
   * Whether the trees and counts are complete, and no scan that updates them is reading a snapshot.
   * Only then may a quarantine remove overwritten values under the open store.
   */
  get isSettled(): boolean {
    const { trees, partitions } = this.#context;
    for (let partition = 0; partition < partitions; partition++)
      if (!trees.isReady(partition)) return false;
    return this.#startupScan?.hasCountedAllHints !== false && this.#context.index.isIdle;
  }

  /** Whether the store saves a summary. A smaller one is not worth a GC round at shutdown either. */
  get isLarge(): boolean {
    return storeBytesOf(this.#context.engine.stats()) >= this.#summaryStoreBytesMin;
  }

  /** Waits for the startup scan if it can end within `ms`. GC needs the statistics that it builds. */
  async finishScanWithin(ms: number): Promise<void> {
    await this.#startupScan?.finishWithin(ms);
  }

  /** Resolves when the sweeps that are queued now have ended. */
  waitForSweeps(): Promise<void> {
    return this.#gc.idle();
  }

  /** Call before a quarantine, which may remove overwritten values that a snapshot still reads. */
  closeSnapshots(): Promise<void> {
    this.reads.releaseAll();
    this.#checkpoints.releaseAll();
    return this.#snapshots.closeAll();
  }

  /** Rejects new work and waits for pending writes and GC. The engine stays open. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.reads.close();
    this.#context.changes.close();
    this.#startupScan?.stop();
    await this.#context.index.stop();
    await this.#startupScan?.done;
    await this.#liveKeys.idle();
    await this.#gc.idle();
    await this.#writer.idle();
    await this.newestRecords.idle();
    await this.closeSnapshots();
  }

  /** Closes the store, and prepares a fast start. Close the engine next, without another write. */
  async shutDown(): Promise<void> {
    // Since an earlier close, a quarantine may have changed the data.
    const wasOpen = !this.#isClosed;
    await this.close();
    const { engine, trees, gcStats } = this.#context;
    const stats = engine.stats();
    if (!wasOpen) return;
    const { isLarge } = this;
    // If the flush fails, as on a full disk, the data stays in the WAL.
    if (isLarge && stats.memtableBytes + stats.flushQueueBytes > unflushedBytesMax)
      await engine.flush().catch(() => {});
    const isComplete = trees.areAllComplete && this.#startupScan?.hasCountedAllHints !== false;
    const withTrees =
      isLarge && isComplete && !this.#hasFailedWrite && !gcStats.buckets.hasOverflowed;
    saveSummary(this.#context, withTrees);
  }

  #run(work: StoreWork, done: OutcomeCallback): void {
    const { trees, watermarks, unrefilledKeys } = this.#context;
    switch (work.kind) {
      case "read-batch":
        // Start in a microtask, so that a coordinator first writes its requests to the peers. Their
        // reads then overlap with this one.
        Promise.resolve()
          .then(() => this.#reader.readBatch(work.reads, done))
          .catch((error: unknown) => this.#outcomes.fail(done, error));
        return;
      case "write-batch":
        this.#writer.writeBatch(work, done);
        return;
      case "merge":
        if (this.#hasSpareSpace(work)) this.#writer.merge(work, done);
        else {
          reclaimIfLow(this.#context.engine);
          this.#outcomes.deliver(done, { kind: "no-spare-space" });
        }
        return;
      case "replicate":
        this.#writer.replicate(work, done);
        return;
      case "renew-actor":
        // The partition was assigned to this node. Cancel any deletion, which would lose new
        // writes.
        this.#droppingPartitions.delete(work.partition);
        this.#context.dotAllocator.renewActor(work.partition, []);
        this.#context.pruner.clear();
        this.#outcomes.deliver(done, { kind: "durable" });
        return;
      case "tree": {
        const tree = trees.readHashes(work, watermarks.get(work.partition).round);
        const hasUnrefilledKeys = unrefilledKeys?.areIn(work.partition);
        const prefersKeyOrder = this.#prefersKeyOrder();
        this.#outcomes.deliver(done, {
          ...tree,
          ...(hasUnrefilledKeys && { hasUnrefilledKeys }),
          ...(prefersKeyOrder && { prefersKeyOrder }),
        });
        return;
      }
      case "occupied":
        this.#startupScan?.prioritize(work.partition);
        this.#outcomes.deliver(done, trees.occupiedLeaves(work.partition));
        return;
      case "read-gc-states":
        this.#outcomes.deliver(done, this.#gc.listGcStates());
        return;
      case "read-watermark":
        this.#outcomes.deliver(done, this.#gc.readWatermark(work));
        return;
      case "changes":
        this.#context.changes.poll(work, (outcome) => this.#outcomes.deliver(done, outcome));
        return;
      case "end-poll":
        this.#context.changes.endPoll(work.watch);
        this.#outcomes.deliver(done, { kind: "durable" });
        return;
      default:
        this.#runAsync(work).then(
          (outcome) => this.#outcomes.deliver(done, outcome),
          (error: unknown) => this.#outcomes.fail(done, error),
        );
    }
  }

  async #runAsync(work: Exclude<StoreWork, { kind: CallbackWorkKind }>): Promise<StoreOutcome> {
    const { index } = this.#context;
    switch (work.kind) {
      case "store-hints":
        await this.#writer.storeHints(work);
        return { kind: "durable" };
      case "await-commits":
        await this.newestRecords.whenCommitted();
        return this.newestRecords.fatalFailure ?? { kind: "durable" };
      case "drop-hints":
        await this.#writer.dropHints(work);
        return { kind: "durable" };
      case "read-hints":
        return this.#pageReader.readHintPage(work);
      case "count-hints":
        await this.#startupScan?.hintsCounted;
        return { kind: "counts", hints: this.#context.hints.list() };
      case "measure":
        return this.#measureSize();
      case "list-buckets":
        return this.#listBuckets(work);
      case "find-value":
        await this.#writer.waitForWrites(work.bucket);
        return { kind: "value-search", hasValue: await hasValue(this.#context, work) };
      case "find-discarded":
        await this.#writer.waitForWrites(work.bucket);
        return this.#discarded.find(work);
      case "count-keys":
        return countKeys(this.#context, work);
      case "storage":
        if (work.compact) this.#compaction.start();
        return { kind: "storage", report: this.#compaction.report() };
      case "scrub":
        if (this.#healing === undefined)
          throw new ClusterError("INVALID_ARGUMENT", "scrubbing is not enabled on this node");
        return { kind: "scrubbed", report: this.#healing.scrub(work.action) };
      case "pin-checkpoint":
        await this.#checkpoints.pin(work);
        return { kind: "durable" };
      case "checkpoint":
        return this.#checkpoints.write(work);
      case "leaf":
        if (index.lacksHeaders) await index.waitForTokenEntries();
        return this.#pageReader.readLeafDigests(work);
      case "by-token":
        return this.#pageReader.readByToken(work);
      case "list": {
        if (work.partitions) return readTransferPage(this.#context, work, work.partitions);
        if (work.isAwaited && index.lacksHeaders) await index.waitForTokenEntries();
        const page =
          work.filter === undefined
            ? await this.#pageReader.readPartitionPage(work)
            : await readFilteredPage(this.#context, work, work.filter);
        this.#context.unrefilledKeys?.checkListing(work.partition, "records");
        return work.isAwaited ? this.#whenSynced(page) : page;
      }
      case "range":
        if (work.snapshot !== undefined) return this.#snapshots.read(work.snapshot, work);
        if (work.hintTargets) return readHintedRows(this.#context, work, work.hintTargets);
        if (work.isForWatch) return this.#listForWatch(work);
        return this.#liveKeys.read(work, () => this.#listRecords(work));
      case "view-page":
        return this.#viewPages.read(work);
      case "skip-expired":
        await this.#expiredRanges.addCommitted(work.run);
        return { kind: "durable" };
      case "unindex":
        await this.#writer.unindex(work);
        return { kind: "durable" };
      case "open-snapshot":
        return this.#snapshots.open(work.handle);
      case "check-snapshot":
        await this.#snapshots.check(work.handle);
        return { kind: "durable" };
      case "close-snapshot":
        this.#checkpoints.release(work.handle);
        await this.#snapshots.close(work.handle);
        return { kind: "durable" };
      case "load-meta":
        return { kind: "meta", bytes: await this.#context.engine.get(metaKey(work.name)) };
      case "save-meta":
        return this.#saveMeta(work);
      case "drop-partition":
        return this.#dropPartition(work.partition);
      case "actor-counters":
        return this.#gc.readActorCounters(work);
      case "stray-data":
        if (!work.hintsOnly) this.#startupScan?.prioritize(work.partition);
        return this.#gc.checkForStrayData(work);
      case "promise-round":
        return this.#gc.promiseRound(work);
      case "install-watermark":
        return this.#gc.installWatermark(work);
      default:
        return unreachable(work);
    }
  }

  async #listRecords(work: StoreWorkOf<"range">): Promise<StoreOutcome> {
    const { skipsExpiredAt, keys, query } = work;
    if (skipsExpiredAt === undefined || keys !== undefined)
      return this.#whenSynced(await readRangePage(this.#context, work));
    const time = Math.min(skipsExpiredAt, this.#context.clock.now());
    const { idleWriteCount } = this.#expiredRanges;
    const page = await readRangePage(this.#context, work, undefined, (scan, bounds) =>
      this.#expiredRanges.skipIn(scan, bounds, query.reverse, time),
    );
    await this.#expiredRanges.addPage(page.entries, time, idleWriteCount);
    return this.#whenSynced(
      lacksSpaceForPut(this.#context.engine) ? { ...page, isDiskFull: true } : page,
    );
  }

  async #listForWatch(work: StoreWorkOf<"range">): Promise<StoreOutcome> {
    const page = await readRangePage(this.#context, work);
    const wallTime = this.#context.changes.onListing(work.query.bucket, page.entries);
    return this.#whenSynced({ ...page, wallTime });
  }

  /** The engine shows a write before its sync. If a power failure lost it, its sender could cancel it. */
  async #whenSynced(page: StoreOutcome): Promise<StoreOutcome> {
    if (page.kind === "entries") await this.#records.waitForSyncs(page.entries);
    return page;
  }

  /** Whether a transfer in token order would read most records from the disk, one at a time. */
  #prefersKeyOrder(): boolean {
    const { engine, index } = this.#context;
    if (!index.isConverted) return false;
    const { levels, memtableBytes, cacheBytesMax } = engine.stats();
    // Either order reads the values of blob files one at a time.
    const bytes = levels.reduce((sum, level) => sum + level.bytes, memtableBytes);
    return bytes >= (this.#keyOrderTransferBytesMin ?? cacheBytesMax);
  }

  #hasSpareSpace({ spareBytesMin }: StoreWorkOf<"merge">): boolean {
    if (spareBytesMin === undefined) return true;
    const space = diskSpaceOf(this.#context.engine);
    return space === undefined || space.spareBytes >= spareBytesMin;
  }

  #measureSize(): StoreOutcome {
    const stats = this.#context.engine.stats();
    const damagedTables = this.#healing?.damagedTables();
    return {
      kind: "measured",
      bytes: storeBytesOf(stats),
      diskFull: stats.diskFull,
      space: diskSpaceOf(this.#context.engine),
      damagedTables,
      unmergedKeys: this.#records.unmerged.keys,
      stuckLocks: this.#context.locks.listStuck(this.#context.clock.now()),
    };
  }

  async #listBuckets({ partitions, now }: StoreWorkOf<"list-buckets">): Promise<StoreOutcome> {
    const { engine, index, gcStats, trees } = this.#context;
    const complete =
      !gcStats.buckets.hasOverflowed && partitions.every((one) => trees.isComplete(one));
    // Without a complete list, a scan of all buckets would need the headers.
    if (!complete && index.lacksHeaders && index.isIdle) {
      const all = await listIndexedBuckets(engine);
      const names = all.filter((name) => name !== "");
      return { kind: "buckets", names, hasDefault: all.includes(""), complete: true };
    }
    const hasDefault = gcStats.buckets.totals(partitions, now).some(({ name }) => name === "");
    return { kind: "buckets", names: gcStats.buckets.names(partitions, now), hasDefault, complete };
  }

  /**
   * Saves a metadata record. The write is always synced, because Paxos votes and epochs must
   * survive a power failure. It may use reserved disk space, so that an operator can still add a
   * node when the disk is full.
   */
  async #saveMeta({ name, bytes }: StoreWorkOf<"save-meta">): Promise<StoreOutcome> {
    try {
      const options = { sync: true, useReservedSpace: true };
      if (name === "ring") await this.#saveRing(bytes, options);
      else await this.#context.engine.put(metaKey(name), bytes, options);
    } catch (error) {
      this.#reportIfFatal(error);
      throw error;
    }
    return { kind: "durable" };
  }

  async #saveRing(bytes: Uint8Array, options: WriteOptions): Promise<void> {
    const [ring, { engine, horizons }] = [decodeRing(bytes), this.#context];
    // A new member copies the records after this save, and so gets every expiry that a read has reported.
    horizons.mayAdvance = false;
    const layout = layoutOf(ring, this.#records.layout.keepTimes);
    if (layout.unindexedDeletes !== "all") this.#stopOmittingHeaders();
    await engine.batch(ringWrites(bytes), options);
    horizons.mayAdvance = mayAdvanceHorizons(ring);
    this.#ring = ring;
    await this.#followLayout(layout);
  }

  /** Call with the layout of the saved ring. */
  async #followLayout(layout: Layout): Promise<void> {
    const { engine, index } = this.#context;
    const wantsOmission = (): boolean => this.#mayOmitHeaders && mayOmitHeaders(layout);
    this.#records.layout = { ...layout, omitsHeaders: wantsOmission() && index.lacksHeaders };
    index.start();
    if (!wantsOmission()) return index.addHeaders();
    if (index.lacksHeaders) return;
    try {
      await engine.batch([lacksHeadersWrite], { sync: false, useReservedSpace: true });
    } catch (error) {
      return this.#reportIfFatal(error);
    }
    index.lacksHeaders = true;
    // Another ring may have been saved meanwhile.
    await this.#followLayout(this.#records.layout);
  }

  #stopOmittingHeaders(): void {
    this.#mayOmitHeaders = false;
    this.#records.layout = { ...this.#records.layout, omitsHeaders: false };
  }

  /** Deletes a partition's data. Stops early if the partition is assigned to this node again. */
  async #dropPartition(partition: Partition): Promise<StoreOutcome> {
    this.#droppingPartitions.add(partition);
    this.#context.changes.onDrop(partition);
    this.#context.dotAllocator.renewActor(partition, []);
    const isStillDropping = (): boolean => this.#droppingPartitions.has(partition);
    const range = rangeOfPartition(partition, this.#context.partitions);
    const { watermarks, swept } = this.#context;
    const watermark = watermarks.get(partition);
    try {
      const rebuild = this.#context.index.waitForTokenEntries();
      if (rebuild !== undefined) await rebuild;
      const scan = this.#context.engine.scan({ ...range, values: false });
      for await (const pairs of scanBatches(scan, keysPerDeleteBatch)) {
        if (this.#isClosed) throw new ClusterError("CLOSED", "the store is closed");
        const keys = pairs.flatMap(([engineKey]) => decodeRecordKey(engineKey) ?? []);
        await this.#writer.remove(keys, isStillDropping);
        if (!isStillDropping()) break;
      }
      // A record that was written during the drop may have metadata below a newer watermark.
      if (isStillDropping() && watermarks.get(partition) === watermark) {
        swept.reset(partition);
        await watermarks.remove(partition);
      }
    } finally {
      this.#droppingPartitions.delete(partition);
      reclaimIfLow(this.#context.engine);
    }
    this.#context.dotAllocator.renewActor(partition, []);
    return { kind: "durable" };
  }

  #reportIfFatal(error: unknown): void {
    if (this.#healing !== undefined && isFileDamage(error)) {
      this.#healing.onCorruption(error);
      return;
    }
    if (this.#hasFailed || !isFatal(error)) return;
    this.#hasFailed = true;
    this.#onFatal(error);
  }
}

function mayAdvanceHorizons(ring: RingState | undefined): boolean {
  return ring?.members.some(({ id }) => isSoleMember(ring, id)) ?? false;
}

function unreferencedSleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms).unref());
}
