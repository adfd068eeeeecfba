/**
 * Puts `trimLog` and `deleteLog` (calls/trim-log.ts) in the client's call order. Both wait for the earlier
 * writes of the log. A later call or listing waits for them only if it uses an entry that they may delete.
 * Later appends wait until a trim has read the head, and until `deleteLog` has ended.
 *
 * Example: a program calls trimLog("news", { upTo: 900 }), and then an append, a get of entry 950 and a get
 * of entry 5. Only the last one waits for the trim.
 *
 * The reads and deletes of these calls enter no key's queue, because the later calls wait there.
 */
import { asAdmitted } from "../../../native-free-engine/base/call-memory.ts";
import { ordinaryLogError } from "../../calls/log.ts";
import { deleteLog, type LogStore, planTrim, trimLog } from "../../calls/trim-log.ts";
import { replacementOf } from "../../calls/writes.ts";
import { type Key, toMapKey } from "../../model/base/key.ts";
import { entriesBetween } from "../../model/updates/append.ts";
import type { AtomicOptions } from "../api.ts";
import type { PendingClear } from "../client-deps.ts";
import { NameRange } from "../convert/key-names.ts";
import { logIdOf } from "../convert/results.ts";
import type { KeyScope } from "../key-scope.ts";
import { requestsOf } from "../keys/executor-requests.ts";
import { enclosingCall } from "../queue/caller-functions.ts";
import { placeholderOf, placeholderSuffix } from "../queue/entry-guards.ts";
import { listingBytes } from "../queue/queue-memory.ts";
import type { QueuedCall } from "../queue/queued-call.ts";
import { keylessLane, laneOf } from "../timing/lane.ts";
import { waitForEarlierWrites } from "./earlier-writes.ts";
import { toScanSpec } from "./scan.ts";
import { bucketPages, type ScanSpec } from "./scan-pages.ts";

let deletionCount = 0;

export class LogDeletion implements PendingClear {
  /** No key has this name, because it lacks the zero byte. */
  readonly name = `log deletion ${deletionCount++}`;
  readonly range: NameRange;
  readonly sequence: number;
  readonly #scope: KeyScope;
  readonly #head: Key;
  readonly #upTo: number | undefined;
  readonly #scan: ScanSpec;
  #call: QueuedCall | undefined;

  /** Without `upTo`, it deletes the whole log. */
  constructor(scope: KeyScope, head: Key, upTo: number | undefined, options: AtomicOptions) {
    const range = entriesBetween(head, 0, upTo ?? Number.MAX_SAFE_INTEGER);
    this.range = new NameRange(scope.bucket, range);
    this.sequence = scope.deps.queue.nextSequence;
    this.#scope = scope;
    this.#head = head;
    this.#upTo = upTo;
    this.#scan = { ...toScanSpec(scope.bucket, options), range };
  }

  /** Resolves with the number of deleted entries. */
  async start(): Promise<number> {
    const { deps, bucket } = this.#scope;
    const { queue, clears } = deps;
    const refusal = queue.checkRoom(keylessLane);
    if (refusal !== undefined) throw refusal;
    const headName = toMapKey(this.#head);
    for (const clear of clears) clear.beforeCall(headName, this.#upTo === undefined);
    const log = this.#logStore();
    const upTo = this.#upTo;
    const spec = { lane: keylessLane, bytes: listingBytes, limits: this.#scan, isInBatch: true };
    const keys = new Map([[this.name, true]]);
    if (upTo === undefined) keys.set(headName, true);
    const plan =
      upTo === undefined
        ? undefined
        : queue.run(
            { ...spec, keys: headName, access: "read" },
            { run: () => planTrim(log, upTo) },
          );
    // `run` reports the failure, unless the call has failed first.
    plan?.catch(() => undefined);
    const run = async (call: QueuedCall): Promise<number> => {
      this.#call = call;
      const trim = await plan;
      await waitForEarlierWrites(deps, this.#scan, bucket, call);
      return trim === undefined ? deleteLog(log) : trimLog(log, trim);
    };
    clears.add(this);
    try {
      return await queue.run({ ...spec, keys, access: "write" }, { run });
    } finally {
      clears.delete(this);
    }
  }

  /** A trim spares new entries, and `deleteLog` is queued as a write of the head. */
  appendBlocker(): undefined {
    return undefined;
  }

  /** Makes a later call of an entry wait, by queueing a write of that entry behind this call. */
  beforeCall(name: string): void {
    if (!this.range.has(name)) return;
    if (placeholderOf(name) !== toMapKey(this.#head) + placeholderSuffix) return;
    // The calls of an earlier `modify` function have that call's place in the order.
    if ((enclosingCall()?.sequence ?? Number.POSITIVE_INFINITY) < this.sequence) return;
    const keys = new Map([[this.name, false]]).set(name, true);
    const spec = { keys, lane: keylessLane, bytes: name.length, limits: {}, isInBatch: true };
    this.#scope.deps.queue
      .run({ ...spec, access: "write" }, { run: () => Promise.resolve() })
      .catch(() => undefined);
  }

  #logStore(): LogStore {
    const [scope, scan] = [this.#scope, this.#scan];
    const { deps, bucket } = scope;
    const requests = requestsOf(bucket, deps);
    const send = async <T>(isWrite: boolean, run: (call: QueuedCall) => Promise<T>): Promise<T> => {
      const spec = {
        keys: undefined,
        access: isWrite ? "write" : "read",
        lane: laneOf(isWrite, true),
        bytes: 0,
        limits: scan,
        isInBatch: true,
      } as const;
      const result = await asAdmitted(() => deps.queue.run(spec, { run }));
      // The calls that wait for this one do not time out while it makes progress.
      this.#call?.deadline.restart();
      return result;
    };
    const write = (key: Key, value: Uint8Array | undefined, version: string) => {
      const expiry = { ttlMs: Number.POSITIVE_INFINITY };
      const update = replacementOf(value, expiry, { kind: "version", versions: [version] });
      return send(true, (call) => requests.update(key, update, {}, call));
    };
    return {
      head: this.#head,
      timeoutMs: scan.timeoutMs ?? deps.timeoutMs,
      scan: (range, reverse, limit) =>
        bucketPages(deps, { ...scan, range, reverse, limit }, bucket),
      read: async (key) => {
        const found = await send(false, (call) => requests.get(key, {}, call));
        if (!scope.isConsistent(found)) throw ordinaryLogError(bucket);
        return { values: found.values, version: found.version, logId: logIdOf(found) };
      },
      delete: (key, version) => write(key, undefined, version),
      set: write,
    };
  }
}
