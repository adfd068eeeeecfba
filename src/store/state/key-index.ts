/**
 * The key index consists of the key entries (encoding/placement.ts). `RecordStore` writes both entries of a key
 * in one batch. This module runs the background tasks for the entries that it did not write:
 *
 * - The build adds the key entries of a directory from before release 0.3.0.
 * - A rebuild makes each key's entries agree again, after a quarantine, a salvage or a restore. Until it ends,
 *   a scan of either kind of entry may miss a record. Point reads are correct throughout.
 * - The conversion moves old records to their key entries, after the switch to cluster protocol 8.
 * - A local database omits most headers. A task adds them once something needs token order, such as a first
 *   peer. The metadata record `headerless` exists from before the first such write until that task has ended.
 *
 * Each task writes a key while its other writes are held, and saves its progress afterwards. A crash only
 * repeats work.
 *
 * A complete index lacks only the entries of deleted keys (core/pages/unindexed-deletes.ts). The engine shows
 * a delete before its sync, so a reader must wait with `RecordStore.waitForSyncs` even if it found no key.
 * The index may also have entries of deleted keys, and entries without a record, which readers skip.
 */

import { prefixEnd } from "../../../native-free-engine/base/bytes.ts";
import { clearTimeout, setTimeout } from "../../../native-free-engine/base/real-timers.ts";
import { isFileDamage } from "../../../native-free-engine/errors.ts";
import {
  type BatchOperation,
  type Engine,
  isEngineError,
} from "../../../native-free-engine/index.ts";
import {
  diskSpaceOf,
  LostKeysError,
  reclaimIfLow,
  type TableRepair,
} from "../../../native-free-engine/online-repair.ts";
import type { IndexState } from "../../core/events.ts";
import { ClusterError } from "../../errors.ts";
import type { Key } from "../../model/base/key.ts";
import type { ActorIndex } from "../encoding/actor-table.ts";
import {
  decodeIndexKey,
  encodeIndexKey,
  indexPrefixOf,
  kindData,
  kindIndex,
  metaKey,
  rangeOfKind,
} from "../encoding/keyspace.ts";
import { entryWrite } from "../encoding/placement.ts";
import {
  type FoundKeys,
  findHeaderlessKeys,
  findMismatchedKeys,
  findUnlistedKeys,
  findUnmovedKeys,
} from "./entry-mismatches.ts";

export interface KeyIndexDeps {
  readonly engine: Engine;
  readonly actors: ActorIndex;
  /** If true, the engine keeps its writes in memory, so no record is moved. */
  readonly isReadOnly: boolean;
  usesKeyEntries(): boolean;
  /** Must make all later writes store headers. */
  stopOmittingHeaders(): void;
  /** Resolves with the keys whose records are malformed. */
  repairEntries(keys: readonly Key[]): Promise<readonly Key[]>;
  moveRecords(keys: readonly Key[]): Promise<void>;
  /** Default: a timer that does not keep the process alive. */
  readonly sleep: ((ms: number) => Promise<void>) | undefined;
  /** See `StoreOptions.conversionStepBytes`. */
  readonly compactedBytesMin: number | undefined;
  onError(error: unknown): void;
}

/** The progress record is a position in this list, then `last`. The index is complete from `complete` on. */
const stages = ["building", "rebuilding", "complete", "converted"] as const;
type Stage = (typeof stages)[number];

export interface IndexProgress {
  readonly stage: Stage;
  /** The last engine key that the stage's task has passed, or no bytes. The task of `complete` is the conversion. */
  readonly last: Uint8Array;
}

/** The bytes that a task has moved since its last compaction, and the engine key at which that ended. */
interface MovedRange {
  bytes: number;
  after: Uint8Array;
}

const progressKey = metaKey("key-index");
const headerlessKey = metaKey("headerless");
const progressOptions = { useReservedSpace: true };
const retryMs = 1_000;
/** A task pauses after each batch that moves records, to leave the event loop and the disk to requests. */
const movePauseMs = 2;
const compactedBytesMinDefault = 64 << 20;
const noBytes = new Uint8Array(0);

async function loadProgress(engine: Engine): Promise<IndexProgress> {
  return decodeProgress(await engine.get(progressKey));
}

/** Like `loadProgress`, but a new store needs no build, so its first listing or append does not wait for one. */
export async function openProgress(engine: Engine): Promise<IndexProgress> {
  const record = await engine.get(progressKey);
  if (record !== undefined) return decodeProgress(record);
  try {
    const scan = engine.scan({ ...rangeOfKind(kindData), values: false });
    if ((await scan.nextMany(1).finally(() => scan.close())).length > 0)
      return decodeProgress(record);
    const progress = { stage: "complete", last: noBytes } as const;
    // The sync of the first record also covers this write.
    await engine.batch([progressWrite(progress)], { ...progressOptions, sync: false });
    return progress;
  } catch {
    // The build meets the error again, and reports it.
    return decodeProgress(record);
  }
}

export function loadLacksHeaders(engine: Engine): Promise<boolean> {
  return engine.has(headerlessKey);
}

/** Must precede the first write without a header in the WAL. */
export const lacksHeadersWrite: BatchOperation = entryWrite(headerlessKey, noBytes);

/** Like `loadLacksHeaders`, but also works while a damaged file awaits quarantine. */
export function lacksHeaders(repair: TableRepair): boolean {
  return repair.readMetadata(headerlessKey) !== undefined;
}

function decodeProgress(record: Uint8Array | undefined): IndexProgress {
  return { stage: stages[record?.[0] ?? 0] ?? "rebuilding", last: record?.slice(1) ?? noBytes };
}

function stateOf({ stage }: IndexProgress): IndexState {
  return stage === "converted" ? "complete" : stage;
}

export async function hasCompleteIndex(engine: Engine): Promise<boolean> {
  return stateOf(await loadProgress(engine)) === "complete";
}

/** True if the index is complete, and has no entry in the bucket. The bucket then has no value. */
export async function isBucketUnused(engine: Engine, bucket: string): Promise<boolean> {
  if (!(await hasCompleteIndex(engine))) return false;
  const scan = engine.scan({ prefix: indexPrefixOf(bucket), values: false });
  return (await scan.nextMany(1).finally(() => scan.close())).length === 0;
}

/** Returns the names of the buckets that have a key entry, with one seek for each. */
export async function listIndexedBuckets(engine: Engine): Promise<string[]> {
  const names: string[] = [];
  await using scan = engine.scan({ ...rangeOfKind(kindIndex), values: false });
  for (let [pair] = await scan.nextMany(1); pair !== undefined; [pair] = await scan.nextMany(1)) {
    const { bucket } = decodeIndexKey(pair[0]);
    names.push(bucket);
    scan.seek(prefixEnd(indexPrefixOf(bucket))!);
  }
  return names;
}

/** Also works while a damaged file that holds the progress record awaits quarantine. */
export function isIndexComplete(repair: TableRepair): boolean {
  return stateOf(decodeProgress(repair.readMetadata(progressKey))) === "complete";
}

export class KeyIndex {
  /** True if some records may have no token entry. */
  lacksHeaders: boolean;
  readonly #deps: KeyIndexDeps;
  #progress: IndexProgress;
  /** Set if the build has stopped at lost records. It resumes when their loss is accepted. */
  #lostKeysError: LostKeysError | undefined;
  #isStopped = false;
  #built: Promise<void> | undefined;
  #converted: Promise<void> | undefined;
  #headersAdded: Promise<void> | undefined;
  /** End the current waits for a timer or a compaction. */
  readonly #interrupts = new Set<() => void>();

  constructor(progress: IndexProgress, lacksHeaders: boolean, deps: KeyIndexDeps) {
    this.#progress = progress;
    this.lacksHeaders = lacksHeaders;
    this.#deps = deps;
  }

  get state(): IndexState {
    return stateOf(this.#progress);
  }

  /** False during a build, and after damage has stopped one. */
  get isIdle(): boolean {
    return this.state === "complete";
  }

  /** True once every small record with a value is in its key entry. */
  get isConverted(): boolean {
    return this.#progress.stage === "converted";
  }

  /** Throws unless a scan of the key entries finds every record. */
  checkComplete(): void {
    const { state } = this;
    if (state === "complete") return;
    const code = state === "building" ? "INDEX_BUILDING" : "NOT_READY";
    throw this.#lostKeysError ?? new ClusterError(code, `the node is ${state} its key index`);
  }

  /** Throws unless a scan of the token entries finds every record. Starts to add missing headers. */
  checkTokenEntries(): void {
    if (this.state === "rebuilding") this.checkComplete();
    if (!this.lacksHeaders) return;
    this.addHeaders();
    const message = this.#deps.isReadOnly
      ? "a read-only database cannot list its keys in hash order; scan each bucket instead"
      : "the node is indexing its keys by hash; retry later";
    throw this.#lostKeysError ?? new ClusterError("NOT_READY", message);
  }

  /** Returns a promise while `checkTokenEntries` would throw. It rejects if a task stops. */
  waitForTokenEntries(): Promise<void> | undefined {
    if (this.state !== "rebuilding" && !this.lacksHeaders) return undefined;
    this.addHeaders();
    return (this.#headersAdded ?? this.built()).then(() => this.checkTokenEntries());
  }

  /** Starts to add the missing headers. After a restart, the task passes all key entries again. */
  addHeaders(): void {
    const { engine, isReadOnly, stopOmittingHeaders } = this.#deps;
    if (!this.lacksHeaders || isReadOnly || this.#headersAdded !== undefined) return;
    stopOmittingHeaders();
    const moved = { bytes: 0, after: rangeOfKind(kindIndex).gte };
    let after: Uint8Array = noBytes;
    const step = async (isFirst: boolean): Promise<void> => {
      // The first write waits for the earlier writes without headers, so that the scans see them.
      if (isFirst) return engine.batch([lacksHeadersWrite], progressOptions);
      const found = await findHeaderlessKeys(engine, after);
      if (!(await this.#move(found, moved))) return;
      if (found.last !== undefined) after = found.last;
      else {
        await engine.delete(headerlessKey, { sync: true });
        this.lacksHeaders = false;
      }
    };
    this.#headersAdded = this.built().then(() => this.#runWhile(() => this.lacksHeaders, step));
  }

  /** Starts the tasks that are left. Call again when the layout changes. */
  start(): void {
    this.#built ??= this.#runWhile(
      () => this.state !== "complete",
      (isFirst) => this.#buildStep(isFirst),
    );
    if (!this.#deps.usesKeyEntries() || this.#deps.isReadOnly) return;
    const moved = { bytes: 0, after: rangeOfKind(kindData).gte };
    this.#converted ??= this.#built.then(() =>
      this.#runWhile(
        () => this.#progress.stage === "complete",
        () => this.#convertStep(moved),
      ),
    );
  }

  /** Resolves when the build has finished or stopped. Never rejects. */
  async built(): Promise<void> {
    await this.#built;
  }

  /** Resolves when all tasks that have started have finished or stopped. Never rejects. */
  async converted(): Promise<void> {
    await this.#built;
    await this.#converted;
    await this.#headersAdded;
  }

  stop(): Promise<void> {
    this.#isStopped = true;
    for (const interrupt of this.#interrupts) interrupt();
    return this.converted();
  }

  async #runWhile(
    hasWork: () => boolean,
    step: (isFirst: boolean) => Promise<void>,
  ): Promise<void> {
    for (let isFirst = true; !this.#isStopped && hasWork();) {
      try {
        await step(isFirst);
        isFirst = false;
      } catch (error) {
        if (isEngineError(error, "CLOSED")) return;
        this.#deps.onError(error);
        if (error instanceof LostKeysError) this.#lostKeysError = error;
        // The repair of a table opens a new store, which starts the task again.
        if (isFileDamage(error) || error instanceof LostKeysError) return;
        await this.#pause(retryMs);
      }
    }
  }

  /** Passes the token entries. A rebuild then passes the key entries. */
  async #buildStep(isFirst: boolean): Promise<void> {
    const { engine, actors, repairEntries } = this.#deps;
    const { stage, last } = this.#progress;
    // The first write also waits for earlier writes without key entries, so that the scans see them.
    if (isFirst) return this.#save({ stage, last });
    const isInIndex = last[0] === kindIndex;
    const found = await (isInIndex
      ? findMismatchedKeys(engine, actors, last)
      : findUnlistedKeys(engine, last));
    const malformed = await repairEntries(found.keys);
    // A listing must fail at a malformed record. No write of such a key succeeds, so none needs to be held.
    if (!isInIndex && malformed.length > 0)
      await engine.batch(malformed.map((key) => entryWrite(encodeIndexKey(key).slice(), noBytes)));
    const next = stage === "rebuilding" && !isInIndex ? rangeOfKind(kindIndex).gte : undefined;
    const passed = found.last ?? next;
    await this.#save(passed ? { stage, last: passed } : { stage: "complete", last: noBytes });
  }

  /** Moves the next records in token order. */
  async #convertStep(moved: MovedRange): Promise<void> {
    const found = await findUnmovedKeys(this.#deps.engine, this.#deps.actors, this.#progress.last);
    if (!(await this.#move(found, moved))) return;
    const { last } = found;
    await this.#save(last ? { stage: "complete", last } : { stage: "converted", last: noBytes });
  }

  /**
   * Writes the records again, or returns false if disk space is low. The old copy of a record takes space until
   * a compaction reaches it. The copies form one range of entries, so compacting that range bounds the extra space.
   */
  async #move(
    { keys, last, bytes }: FoundKeys & { bytes: number },
    moved: MovedRange,
  ): Promise<boolean> {
    const { engine, moveRecords, compactedBytesMin = compactedBytesMinDefault } = this.#deps;
    if (keys.length === 0) return true;
    if (diskSpaceOf(engine)?.isLow) {
      reclaimIfLow(engine);
      await this.#pause(retryMs);
      return false;
    }
    await moveRecords(keys);
    moved.bytes += bytes;
    if (moved.bytes < compactedBytesMin || this.#isStopped) await this.#pause(movePauseMs);
    else {
      const range = { gte: moved.after, lte: last };
      Object.assign(moved, { bytes: 0, after: last });
      await this.#untilStopped(engine.compact(range));
    }
    return true;
  }

  /** The progress of the conversion needs no sync, because no reader depends on it. */
  async #save(progress: IndexProgress): Promise<void> {
    const options = this.isIdle ? { ...progressOptions, sync: false } : progressOptions;
    await this.#deps.engine.batch([progressWrite(progress)], options);
    this.#progress = progress;
  }

  async #pause(ms: number): Promise<void> {
    const { sleep } = this.#deps;
    if (this.#isStopped) return;
    if (sleep !== undefined) return this.#untilStopped(sleep(ms));
    const { promise, resolve } = Promise.withResolvers<void>();
    const timer = setTimeout(resolve, ms).unref();
    await this.#untilStopped(promise);
    clearTimeout(timer);
  }

  #untilStopped(wait: Promise<void>): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#interrupts.add(resolve);
      void wait.then(resolve, reject).finally(() => this.#interrupts.delete(resolve));
    });
  }
}

/**
 * Makes the next store rebuild the index. Call before data is removed from the engine's files: that can
 * remove one entry of a key, or bring back an older one.
 */
export async function invalidateKeyIndex(engine: Engine): Promise<void> {
  const write = progressWrite({ stage: "rebuilding", last: noBytes });
  await engine.batch([write], { ...progressOptions, sync: true });
}

function progressWrite({ stage, last }: IndexProgress): BatchOperation {
  return { type: "put", key: progressKey, value: Uint8Array.of(stages.indexOf(stage), ...last) };
}
