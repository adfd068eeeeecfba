/** The backend that orders each call in the client's queue, and sends its requests through the dispatcher. */
import { rejecting } from "../../../native-free-engine/base/rejecting.ts";
import type { ValueCodec } from "../../../native-free-engine/base/value-encoding.ts";
import { checkedQuorum } from "../../calls/arguments.ts";
import type { KeyOperation, OperationResult } from "../../model/updates/atomic.ts";
import { hasViews } from "../../protocol/view-entries.ts";
import type { BytesInput, ClearOptions, Deleted, Found, GetOptions } from "../api.ts";
import { checkedContext } from "../convert/input.ts";
import { checkedKeyName, keyOfName } from "../convert/key-names.ts";
import type { KeyScope } from "../key-scope.ts";
import type { BatchWrite } from "../keys/batch.ts";
import { reportIfDegraded } from "../keys/degraded.ts";
import { Clear, type DeleteKey, type EarlyDelete } from "../listings/clear.ts";
import { countKeys } from "../listings/count.ts";
import { waitForEarlierWrites } from "../listings/earlier-writes.ts";
import { RequestedRows, type RowFormat, type Rows } from "../listings/rows.ts";
import { type BucketScan, bucketPages } from "../listings/scan-pages.ts";
import type { CallLimits } from "../queue/call-queue.ts";
import { placeholderOf } from "../queue/entry-guards.ts";
import { LookupTask } from "../reads/lookup-task.ts";
import { type ReadList, startReads } from "../reads/read-many.ts";
import { type ConvertRead, ReadTask } from "../reads/read-task.ts";
import { laneOf } from "../timing/lane.ts";
import { queueOperations } from "../transactions/atomic.ts";
import { overwriteCombiner } from "../updates/overwrite.ts";
import type { UpdateTarget } from "../updates/update.ts";
import { CombinableTask, type Combiner, type UpdateOptions } from "../updates/update-batch.ts";
import type { Backend, KeyTask } from "./backend.ts";

export class ClientBackend implements Backend {
  readonly #target: UpdateTarget;

  constructor(target: UpdateTarget) {
    this.#target = target;
  }

  read<T>(
    wholeKey: BytesInput,
    key: BytesInput,
    options: GetOptions,
    codec: ValueCodec,
    convert: ConvertRead<T>,
  ): Promise<T> {
    const name = checkedKeyName(this.#target.bucket, wholeKey);
    const task = new ReadTask(this.#target, key, options, codec, convert, undefined);
    return this.#queue({ name, access: "read", bytes: 0, options, task });
  }

  async readMany(list: ReadList): Promise<Found<unknown>[]> {
    const { keys, names, codec, convert, memory } = list;
    // Only a get has a trace.
    if (
      names.length > 1 &&
      !list.options.trace &&
      hasViews(this.#target.deps.ring(), this.#target.bucket)
    )
      return this.#lookUp(list);
    const reads = startReads(this.#target, names, (index) => {
      const options = list.optionsOf(index);
      const task = new ReadTask(this.#target, keys[index]!, options, codec, convert, memory);
      const name = names[index]!;
      return this.#queue({ name, access: "read", bytes: 0, options, task, isInBatch: true });
    });
    try {
      return await Promise.all(reads);
    } catch (error) {
      // The values stay in memory until the last read has ended, and the caller's next call needs the room.
      if (memory.isExceeded) await Promise.allSettled(reads);
      throw error;
    }
  }

  update<Change, Result>(
    name: string,
    kind: Combiner<Change, Result>,
    change: Change,
    options: UpdateOptions,
    isInBatch?: boolean,
  ): Promise<Result> {
    const task = new CombinableTask(this.#target, kind, change, options);
    const bytes = kind.bytesOf(change);
    return this.#queue({ name, access: "update", bytes, options, task, isInBatch });
  }

  writeMany(writes: readonly BatchWrite[]): void {
    for (const write of writes) write.sendAlone();
  }

  runTask<T>(task: KeyTask<T>): Promise<T> {
    return this.#queue(task);
  }

  runOperations(
    operations: readonly KeyOperation[],
    limits: CallLimits,
  ): Promise<readonly OperationResult[]> {
    return queueOperations(this.#target.deps, operations, limits);
  }

  async list<T>(scan: BucketScan, format: RowFormat<T>): Promise<Rows<T>> {
    const { deps, bucket } = this.#target;
    await waitForEarlierWrites(deps, scan, bucket);
    return new RequestedRows(bucketPages(deps, scan, bucket), format);
  }

  count(scan: BucketScan): Promise<number> {
    return countKeys(this.#target.deps, scan);
  }

  clear(scope: KeyScope, options: ClearOptions): Promise<number> {
    const deleteKey: DeleteKey = (name, early) => {
      const task = new CombinableTask(this.#target, overwriteCombiner, undefined, options);
      const spec = { name, access: "update", bytes: 0, options, task, isInBatch: true } as const;
      const key = scope.prefix.strip(keyOfName(scope.bucket, name).bytes);
      const deleted = this.#queue(spec, early ?? "listed") as Promise<Deleted>;
      return reportIfDegraded(deleted, key, options);
    };
    return new Clear(scope, options, deleteKey).start();
  }

  #lookUp(list: ReadList): Promise<Found<unknown>[]> {
    const { queue, clears } = this.#target.deps;
    const names = [...new Set(list.names)];
    for (const clear of clears) for (const name of names) clear.beforeCall(name, false);
    checkedQuorum("r", list.options.r);
    const spec = {
      keys: new Map(names.map((name) => [name, false])),
      guards: [...new Set(names.flatMap((name) => placeholderOf(name) ?? []))],
      access: "read",
      lane: laneOf(false, true),
      // The caller counts the memory of the keys.
      bytes: 0,
      limits: list.options,
      isInBatch: true,
    } as const;
    return queue.run(spec, new LookupTask(this.#target, list));
  }

  /** `ofClear` is set for the delete of a key that a `clear` has listed, or that it deletes early. */
  #queue<T>(
    { name, access, bytes, options, task, isInBatch, functionBytes }: KeyTask<T>,
    ofClear?: "listed" | EarlyDelete,
  ): Promise<T> {
    const { deps, requests } = this.#target;
    const { queue, clears } = deps;
    if (clears.size > 0 && ofClear === undefined)
      for (const clear of clears) clear.beforeCall(name, access !== "read");
    // A clear lists its keys after the earlier appends, and the later ones wait for it.
    const placeholder = ofClear === "listed" ? undefined : placeholderOf(name);
    const spec = {
      keys: name,
      guards: placeholder === undefined ? undefined : [placeholder],
      guardPlace: typeof ofClear === "object" ? ofClear.sequence : undefined,
      functionBytes,
      access,
      lane: laneOf(access !== "read", requests.isConsistent),
      bytes: name.length + bytes,
      limits: options,
      isInBatch,
    };
    return rejecting(() => {
      // The request is built later, but bad input must not wait for that.
      checkedQuorum("r", options.r);
      checkedQuorum("w", options.w);
      if (access === "write") checkedContext(options.context);
      return queue.run(spec, task);
    });
  }
}
