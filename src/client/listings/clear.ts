/**
 * Implements `clear`, which lists the keys of a range and deletes them. It takes effect in call order,
 * but later calls do not wait until it ends. If a later call uses a key that the clear has not
 * reached, that key is deleted first (an early delete), and the clear then skips it.
 *
 * Example: a program calls clear() and then set("z", 1), while the clear is still at "a". The client
 * queues delete("z") ahead of the set. When the listing reaches "z", the clear skips it, so the new
 * value stays.
 */
import { AsyncResource } from "node:async_hooks";
import { deleteScannedKeys } from "../../calls/clear.ts";
import { type Key, toMapKey } from "../../core/base/key.ts";
import { ClusterError, isClusterError } from "../../errors.ts";
import type { ClearOptions, Deleted } from "../api.ts";
import type { ClientDeps, PendingClear } from "../client-deps.ts";
import { NameRange } from "../convert/key-names.ts";
import type { QueuedCall, Task } from "../queue/queued-call.ts";
import { keylessLane } from "../timing/lane.ts";
import { bucketPages, toScanSpec, waitForEarlierWrites } from "./scan.ts";
import type { ScanPosition } from "./scan-cursor.ts";
import type { ScanSpec } from "./scan-pages.ts";

type DeleteKey = (name: string) => Promise<Deleted>;

const deletesPerBatch = 256;
let clearCount = 0;

export class Clear implements PendingClear, Task<number> {
  /** No key has this name, because it lacks the zero byte. */
  readonly name = `clear ${clearCount++}`;
  readonly range: NameRange;
  readonly #deps: ClientDeps;
  readonly #scan: ScanSpec & { readonly bucket: string };
  readonly #deleteKey: DeleteKey;
  readonly #position: ScanPosition = { order: "key", after: undefined };
  /** The deletes that later calls have caused. */
  readonly #earlyDeletes = new Map<string, Promise<Deleted>>();
  #lastDeletedName = "";
  #hasDeleted = false;

  constructor(deps: ClientDeps, bucket: string, options: ClearOptions, deleteKey: DeleteKey) {
    this.#scan = { ...toScanSpec(bucket, options), bucket, keysOnly: true };
    this.range = new NameRange(bucket, this.#scan.range);
    this.#deps = deps;
    // A delete must not count as a call of the function whose call has caused it.
    this.#deleteKey = AsyncResource.bind(deleteKey);
  }

  /** Resolves with the number of deleted keys. */
  async start(): Promise<number> {
    const { queue, clears } = this.#deps;
    const spec = { keys: this.name, access: "write", lane: keylessLane, bytes: 0 } as const;
    const refusal = queue.checkRoom(keylessLane);
    if (refusal !== undefined) throw refusal;
    queue.startPostponedReads();
    clears.add(this);
    try {
      return await queue.run({ ...spec, limits: this.#scan, isInBatch: true }, this);
    } catch (cause) {
      clears.delete(this);
      const early = await Promise.allSettled(this.#earlyDeletes.values());
      const isUnchanged = early.every(
        (one) => one.status === "rejected" && one.reason?.applied === "no",
      );
      if ((isUnchanged && !this.#hasDeleted) || !isClusterError(cause)) throw cause;
      throw new ClusterError(cause.code, cause.message, { applied: "maybe", cause });
    }
  }

  beforeCall(name: string): void {
    if (!this.range.has(name) || name <= this.#lastDeletedName) return;
    if (this.#earlyDeletes.has(name)) return;
    const deleted = this.#deleteKey(name);
    // `run` reports the failure.
    deleted.catch(() => undefined);
    this.#earlyDeletes.set(name, deleted);
  }

  async run(call: QueuedCall): Promise<number> {
    let skippedCount = 0;
    const count = await deleteScannedKeys(this.#keys(call), deletesPerBatch, (key) => {
      const name = toMapKey(key);
      // Later listings wait for this call.
      call.deadline.restart();
      if (this.#position.order === "key") this.#lastDeletedName = name;
      const early = this.#earlyDeletes.get(name);
      if (early !== undefined) skippedCount += 1;
      return early ?? this.#deleteKey(name);
    });
    this.#hasDeleted = count > 0;
    this.#deps.clears.delete(this);
    const early = await Promise.all(this.#earlyDeletes.values());
    return count - skippedCount + early.filter(({ existed }) => existed).length;
  }

  async *#keys(call: QueuedCall): AsyncGenerator<Key> {
    const scan = this.#scan;
    await waitForEarlierWrites(this.#deps, scan, scan.bucket, call);
    for await (const { entries } of bucketPages(this.#deps, scan, scan.bucket, this.#position))
      for (const { key } of entries) yield key;
  }
}
