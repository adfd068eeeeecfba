/**
 * The backend of a client whose node may run in this thread. While that node is a sole member, a call of a
 * consistent bucket runs at once on its executor, without the client's queue and dispatcher. Call order is then
 * execution order, and only the result waits, for the sync of the writes that the call has made or read.
 *
 * A call that cannot run at once goes to the client backend. That happens if the executor declines it, or if the
 * queue has an earlier call of its key, such as a `modify` whose function is running. The choice is made for each
 * call, so the backend can change at any time without reordering calls: a call that the executor has run precedes
 * every later request, and a call in the queue keeps all later calls of its key behind it.
 *
 * Example: a process reaches a directory through its holder, and calls set(a, 1). The holder exits, and this
 * process starts the node. set(b, 2) runs on the executor. set(a, 3) waits in the queue, until the client has
 * learned the outcome of set(a, 1).
 */

import type { ValueCodec } from "../../../native-free-engine/base/value-encoding.ts";
import { checkedKeyBytes } from "../../calls/arguments.ts";
import { LazyKey, toMapKey } from "../../model/base/key.ts";
import {
  type KeyOperation,
  type OperationResult,
  valueBytesOf,
} from "../../model/updates/atomic.ts";
import type { BytesInput, ClearOptions, Found, GetOptions, ReadWriteOptions } from "../api.ts";
import type { LocalNode } from "../connection/transport.ts";
import { checkedKeyName, keyOfName } from "../convert/key-names.ts";
import { decodedFoundOf, foundBytesOf } from "../convert/local-results.ts";
import { contextOf, type ExecutorCalls, readLane, writeLane } from "../executor/executor-calls.ts";
import type { KeyScope } from "../key-scope.ts";
import type { BatchWrite } from "../keys/batch.ts";
import { countKeys } from "../listings/count.ts";
import { hasEarlierWrites, waitForEarlierWrites } from "../listings/earlier-writes.ts";
import { RequestedRows, type RowFormat, type Rows } from "../listings/rows.ts";
import { type BucketScan, bucketPages } from "../listings/scan-pages.ts";
import { countInView, ViewRows } from "../listings/view-rows.ts";
import type { CallLimits } from "../queue/call-queue.ts";
import { placeholderSuffix } from "../queue/entry-guards.ts";
import { callOverheadBytes } from "../queue/queue-memory.ts";
import { readAtOneInstant } from "../reads/local-reads.ts";
import type { ReadList } from "../reads/read-many.ts";
import { type ConvertRead, decoded } from "../reads/read-task.ts";
import type { UpdateTarget } from "../updates/update.ts";
import type { Combiner, UpdateOptions } from "../updates/update-batch.ts";
import { writeInChunks } from "../updates/write-chunks.ts";
import type { Backend, KeyTask } from "./backend.ts";
import { ClientBackend } from "./client-backend.ts";

export class ExecutorBackend implements Backend {
  readonly #target: UpdateTarget;
  readonly #bucket: string;
  readonly #executor: ExecutorCalls;
  readonly #client: ClientBackend;

  constructor(target: UpdateTarget, executor: ExecutorCalls) {
    this.#target = target;
    this.#bucket = target.bucket;
    this.#executor = executor;
    this.#client = new ClientBackend(target);
  }

  read<T>(
    wholeKey: BytesInput,
    key: BytesInput,
    options: GetOptions,
    codec: ValueCodec,
    convert: ConvertRead<T>,
  ): Promise<T> {
    const bucket = this.#bucket;
    const bytes = checkedKeyBytes(wholeKey, bucket);
    const node = this.#nodeFor(options, readLane);
    const isFree = this.#hasNoCalls || this.#isFree(checkedKeyName(bucket, wholeKey));
    const read = isFree ? node?.read(new LazyKey(bucket, bytes)) : undefined;
    if (node === undefined || read === undefined)
      return this.#client.read(wholeKey, key, options, codec, convert);
    const { value, commit } = read;
    const ownKey = typeof wholeKey === "string" ? wholeKey : bytes;
    const context = contextOf(node, bucket, ownKey, value);
    if (commit !== undefined) {
      const rerun = () => this.read(ownKey, key, options, codec, (found) => found);
      const call = { limits: options, bytes: callOverheadBytes, rerun };
      const durable = this.#executor.foundAfter(commit, value, context, call);
      return durable.then((found) => convert(found, key, codec));
    }
    try {
      // The comparison shows that `T` is the type of a decoded result.
      if (convert === decoded) return node.resolve(decodedFoundOf(value, context, codec, key) as T);
      return node.resolve(convert(foundBytesOf(value, context), key, codec));
    } catch (error) {
      return rejectRead(node, error);
    }
  }

  readMany(list: ReadList): Promise<Found<unknown>[]> {
    const node = this.#nodeFor(list.options, readLane);
    const isFree = this.#hasNoCalls || list.names.every((name) => this.#isFree(name));
    const queue = (): Promise<Found<unknown>[]> => this.#client.readMany(list);
    if (node === undefined || !isFree) return queue();
    try {
      return readAtOneInstant(this.#executor, node, this.#bucket, list, queue) ?? queue();
    } catch (error) {
      return rejectRead(node, error);
    }
  }

  update<Change, Result>(
    name: string,
    kind: Combiner<Change, Result>,
    change: Change,
    options: UpdateOptions,
    isInBatch?: boolean,
  ): Promise<Result> {
    const node = this.#nodeFor(options, writeLane);
    const queue = () => this.#client.update(name, kind, change, options, isInBatch);
    // Only the node can verify a context.
    if (node === undefined || options.context !== undefined || !this.#isFree(name)) return queue();
    if (isInBatch && !this.#target.deps.queue.hasRoomForBatch(writeLane)) return queue();
    const bytes = callOverheadBytes + name.length + kind.bytesOf(change);
    const [key, update] = [keyOfName(this.#bucket, name), kind.updateOf(change, options)];
    const call = { limits: options, bytes, rerun: queue };
    return this.#executor.update(node, key, update, kind.resultOf, call) ?? queue();
  }

  writeMany(writes: readonly BatchWrite[], limits: CallLimits): void {
    // A pending `clear` must learn of each key's call.
    const mayShare = this.#target.deps.clears.size === 0 && writes.length > 1;
    if (mayShare) writeInChunks(this.#target, this.#executor, writes, limits);
    else this.#client.writeMany(writes);
  }

  /** The task's reads and writes run on the executor too (keys/executor-requests.ts). */
  runTask<T>(task: KeyTask<T>): Promise<T> {
    return this.#client.runTask(task);
  }

  runOperations(
    operations: readonly KeyOperation[],
    limits: CallLimits,
  ): Promise<readonly OperationResult[]> {
    let [bytes, hasWrites] = [callOverheadBytes, false];
    for (const operation of operations) {
      bytes += callOverheadBytes + valueBytesOf(operation);
      hasWrites ||= operation.update !== undefined;
    }
    const node = this.#nodeFor(limits, hasWrites ? writeLane : readLane);
    const queue = () => this.#client.runOperations(operations, limits);
    const isFree = this.#hasNoCalls || operations.every((one) => this.#isOperationFree(one));
    if (node === undefined || !isFree) return queue();
    return (
      this.#executor.runOperations(node, operations, { limits, bytes, rerun: queue }) ?? queue()
    );
  }

  list<T>(scan: BucketScan, format: RowFormat<T>): Rows<T> | Promise<Rows<T>> {
    const { deps } = this.#target;
    const open = (): Rows<T> => {
      const node = this.#executor.nodeFor(this.#bucket, scan);
      const view = node?.pin(this.#bucket);
      if (node === undefined || view === undefined)
        return new RequestedRows(bucketPages(deps, scan, this.#bucket), format);
      return new ViewRows(this.#executor, node, view, scan, format);
    };
    if (!hasEarlierWrites(deps)) return this.#withTimeLeft(scan, open);
    return waitForEarlierWrites(deps, scan, this.#bucket).then(() =>
      this.#withTimeLeft(scan, open),
    );
  }

  count(scan: BucketScan): Promise<number> {
    const [executor, bucket] = [this.#executor, this.#bucket];
    const countLocally = async (): Promise<number | undefined> => {
      const node = executor.nodeFor(bucket, scan);
      if (node === undefined) return undefined;
      const total = await executor.readView(scan, () => node.countFromMemory(bucket, scan.range));
      if (total !== undefined) return Math.min(total, scan.limit);
      const view = executor.nodeFor(bucket, scan) === node ? node.pin(bucket) : undefined;
      return view && countInView(executor, node, view, scan);
    };
    return countKeys(this.#target.deps, scan, () => this.#withTimeLeft(scan, countLocally));
  }

  /** The clear holds its range in the queue, and deletes it on the executor (listings/clear.ts). */
  clear(scope: KeyScope, range: ClearOptions): Promise<number> {
    return this.#client.clear(scope, range);
  }

  /** Calls `start` in a turn that has time left. A burst of listings would otherwise pin all its views at once. */
  #withTimeLeft<T>(scan: BucketScan, start: () => T | Promise<T>): T | Promise<T> {
    const node = this.#executor.nodeFor(this.#bucket, scan);
    if (node === undefined || node.hasTimeLeft) return start();
    return this.#executor.waitForTime(node, scan).then(start);
  }

  /** Returns the node, unless the queue must refuse the call or has calls that wait for room. */
  #nodeFor(options: ReadWriteOptions, lane: number): LocalNode | undefined {
    const { queue, clears } = this.#target.deps;
    const node = this.#executor.nodeFor(this.#bucket, options);
    return node && clears.size === 0 && queue.mayBypass(lane) ? node : undefined;
  }

  /** Saves most reads the name of their key. */
  get #hasNoCalls(): boolean {
    return this.#target.deps.queue.busyKeyCount === 0;
  }

  #isFree(name: string): boolean {
    return this.#target.deps.queue.isFree(name);
  }

  #isOperationFree({ key, update }: KeyOperation): boolean {
    const name = toMapKey(key);
    const { queue } = this.#target.deps;
    return (
      queue.isFree(name) && (update?.kind !== "append" || queue.isFree(name + placeholderSuffix))
    );
  }
}

/** Rejects in a later turn if this one has no time left. A loop that retries the read would otherwise block timers. */
async function rejectRead(node: LocalNode, error: unknown): Promise<never> {
  await node.resolve(undefined);
  throw error;
}
