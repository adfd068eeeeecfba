/**
 * Implements `clear`, which lists the keys of a range and deletes them. It takes effect in call order,
 * but later calls do not wait until it ends. If a later call uses a key that the clear has not
 * reached, that key is deleted first (an early delete), and the clear then skips it.
 *
 * Example: a program calls clear() and then set("z", 1), while the clear is still at "a". The client
 * queues delete("z") ahead of the set. When the listing reaches "z", the clear skips it, so the new
 * value stays.
 *
 * The executor of a node in this thread deletes the listed keys at once, without a call for each, except for
 * those that have an early delete or a pending call.
 */

import { AsyncResource } from "node:async_hooks";
import { deleteScannedKeys, type KeyPages } from "../../calls/clear.ts";
import { ClusterError, isClusterError, throwIfFailed } from "../../errors.ts";
import { type Key, toMapKey } from "../../model/base/key.ts";
import { checkRowRange } from "../../model/base/rows.ts";
import { consistentBucketsOf } from "../../model/ring/consistent-buckets.ts";
import type { ReadView } from "../../protocol/local-reads.ts";
import type { ClearOptions, Deleted } from "../api.ts";
import type { ClientDeps, PendingClear } from "../client-deps.ts";
import { NameRange } from "../convert/key-names.ts";
import { writeLane } from "../executor/executor-calls.ts";
import type { KeyScope } from "../key-scope.ts";
import { listingBytes } from "../queue/queue-memory.ts";
import type { QueuedCall, Task } from "../queue/queued-call.ts";
import { keylessLane } from "../timing/lane.ts";
import { type AppendGate, queueAppendGate } from "./append-gate.ts";
import { waitForEarlierWrites } from "./earlier-writes.ts";
import { toScanSpec } from "./scan.ts";
import { type BucketScan, bucketPages } from "./scan-pages.ts";
import { firstKeysInView } from "./view-rows.ts";

/** Queues the delete at once. */
export type DeleteKey = (name: string, early?: EarlyDelete) => Promise<Deleted>;

export interface EarlyDelete {
  /** The clear's place in the call order. The delete of a log's entry waits only for earlier appends. */
  readonly sequence: number;
}

const deletesPerBatch = 256;
let clearCount = 0;

export class Clear implements PendingClear, Task<number> {
  /** No key has this name, because it lacks the zero byte. */
  readonly name = `clear ${clearCount++}`;
  readonly range: NameRange;
  readonly sequence: number;
  readonly #scope: KeyScope;
  readonly #deps: ClientDeps;
  readonly #scan: BucketScan;
  readonly #deleteKey: DeleteKey;
  /** The deletes that later calls have caused. */
  readonly #earlyDeletes = new Map<string, Promise<Deleted>>();
  /** The deletes of the current page that the executor has left to the queue. */
  readonly #queuedDeletes = new Map<string, Promise<Deleted>>();
  readonly #options: ClearOptions;
  #gate: AppendGate | undefined;
  /** The view from which the current page was listed, if the node is in this thread. */
  #view: ReadView | undefined;
  #lastDeletedName = "";
  #hasDeleted = false;

  constructor(scope: KeyScope, options: ClearOptions, deleteKey: DeleteKey) {
    const { deps, bucket } = scope;
    this.#scope = scope;
    this.#scan = { ...toScanSpec(bucket, options), bucket, keysOnly: true };
    // The executor does not validate the range.
    throwIfFailed(checkRowRange(bucket, this.#scan.range, false));
    this.range = new NameRange(bucket, this.#scan.range);
    this.sequence = deps.queue.nextSequence;
    this.#deps = deps;
    this.#options = options;
    // A delete must not count as a call of the function whose call has caused it.
    this.#deleteKey = AsyncResource.bind(deleteKey);
  }

  /** Resolves with the number of deleted keys. */
  async start(): Promise<number> {
    const { queue, clears } = this.#deps;
    const spec = {
      keys: this.name,
      access: "write",
      lane: keylessLane,
      bytes: listingBytes,
    } as const;
    const refusal = queue.checkRoom(keylessLane);
    if (refusal !== undefined) throw refusal;
    clears.add(this);
    try {
      const count = queue.run({ ...spec, limits: this.#scan, isInBatch: true }, this);
      const ring = this.#deps.ring();
      if (ring && consistentBucketsOf(ring).has(this.#scan.bucket))
        this.#gate = queueAppendGate(this.#scope, this, this.#scan.range);
      return await count;
    } catch (cause) {
      clears.delete(this);
      const early = await Promise.allSettled(this.#earlyDeletes.values());
      const isUnchanged = early.every(isUnapplied);
      if ((isUnchanged && !this.#hasDeleted) || !isClusterError(cause)) throw cause;
      throw new ClusterError(cause.code, cause.message, { applied: "maybe", cause });
    }
  }

  appendBlocker(headName: string): string {
    return headName === this.#gate?.headName ? this.#gate.name : this.name;
  }

  beforeCall(name: string, overwrites: boolean): void {
    // The head may fall, so that the next append's entry is in the range.
    if (overwrites && name === this.#gate?.headName) this.#gate = undefined;
    if (!this.range.has(name) || name <= this.#lastDeletedName) return;
    if (this.#earlyDeletes.has(name)) return;
    this.#earlyDeletes.set(name, this.#startDelete(name, { sequence: this.sequence }));
  }

  async run(call: QueuedCall): Promise<number> {
    await waitForEarlierWrites(this.#deps, this.#scan, this.#scan.bucket, call);
    let skippedCount = 0;
    const count = await deleteScannedKeys(this.#keyPages(), {
      batchSize: deletesPerBatch,
      deletePage: (keys) => this.#deleteOnExecutor(keys, call),
      deleteKey: (key) => {
        const name = toMapKey(key);
        // Later listings wait for this call.
        call.deadline.restart();
        if (name > this.#lastDeletedName) this.#lastDeletedName = name;
        const early = this.#earlyDeletes.get(name);
        if (early !== undefined) skippedCount += 1;
        return early ?? this.#queuedDeletes.get(name) ?? this.#deleteKey(name);
      },
    });
    this.#hasDeleted = count > 0;
    this.#deps.clears.delete(this);
    const early = await Promise.all(this.#earlyDeletes.values());
    return count - skippedCount + early.filter(({ existed }) => existed).length;
  }

  /** Each page of a node in this thread has its own view, so that no view keeps the deleted values on disk. */
  async *#keyPages(): KeyPages {
    const [{ executor }, scan] = [this.#deps, this.#scan];
    let rest = scan;
    for (;;) {
      const node = executor?.nodeFor(scan.bucket, scan);
      this.#view = node?.pin(scan.bucket);
      if (executor === undefined || node === undefined || this.#view === undefined) break;
      const { keys, isLast } = await firstKeysInView(executor, node, this.#view, rest);
      yield keys.map((key) => ({ key }));
      if (isLast) return;
      rest = { ...scan, after: keys.at(-1) };
    }
    for await (const { entries } of bucketPages(this.#deps, rest, scan.bucket)) yield entries;
  }

  /** Returns the keys that the executor has not deleted. */
  async #deleteOnExecutor(keys: readonly Key[], call: QueuedCall): Promise<readonly Key[]> {
    const { executor, queue } = this.#deps;
    const node = executor?.nodeFor(this.#scan.bucket, this.#options);
    if (executor === undefined || node === undefined) return keys;
    // The one busy key is the name under which this call is queued.
    const isAlone = queue.busyKeyCount === 1 && this.#earlyDeletes.size === 0;
    const isFree = (name: string): boolean =>
      !this.#earlyDeletes.has(name) && !queue.hasCallOf(name);
    const busy = new Set(isAlone ? [] : keys.filter((key) => !isFree(toMapKey(key))));
    const free = keys.filter((key) => !busy.has(key));
    const deletes = free.length > 0 ? node.deleteKeys(free, this.#view) : undefined;
    const commits = deletes?.commits ?? [];
    const others = keys.filter((key) => !deletes || busy.has(key) || deletes.skipped.has(key));
    // A later call of these keys causes no early delete from now on, so their deletes must be queued.
    this.#lastDeletedName = toMapKey(keys.at(-1)!);
    this.#queuedDeletes.clear();
    for (const name of others.map(toMapKey))
      if (!this.#earlyDeletes.has(name)) this.#queuedDeletes.set(name, this.#startDelete(name));
    const wait = { result: undefined, limits: this.#scan, lane: writeLane, count: 1, bytes: 0 };
    const ends = await Promise.allSettled(
      [...commits].map((commit) => executor.waits.add({ commit, ...wait, rerun: undefined })),
    );
    const failure = ends.find((end) => end.status === "rejected");
    if (failure !== undefined) {
      const queued = await Promise.allSettled(this.#queuedDeletes.values());
      this.#hasDeleted ||= ![...ends, ...queued].every(isUnapplied);
      throw failure.reason;
    }
    call.deadline.restart();
    return others;
  }

  #startDelete(name: string, early?: EarlyDelete): Promise<Deleted> {
    const deleted = this.#deleteKey(name, early);
    // `run` reports the failure.
    deleted.catch(() => undefined);
    return deleted;
  }
}

function isUnapplied(outcome: PromiseSettledResult<unknown>): boolean {
  return outcome.status === "rejected" && outcome.reason?.applied === "no";
}
