/**
 * Runs the writes of `setMany`, `putMany` and `deleteMany` on the executor of a node in this thread. The first
 * writes run at once, until the lane has no room. The others wait in the queue in chunks, each of which is one
 * call. That keeps their place in the call order, and saves each key its own call and promise.
 *
 * A write is sent alone if it has a request option of its own, or if its key has a pending call, for which the
 * whole chunk would wait. So is a write that the executor declines or refuses, so that it has its own error.
 */
import { rejecting } from "../../../native-free-engine/base/rejecting.ts";
import { replacementOf } from "../../calls/writes.ts";
import type { Commit } from "../../protocol/local-calls.ts";
import type { Stored } from "../api.ts";
import type { LocalNode } from "../connection/transport.ts";
import { checkedCondition } from "../convert/input.ts";
import { keyOfName } from "../convert/key-names.ts";
import type { WaitLimits } from "../executor/commit-waits.ts";
import { type ExecutorCalls, storedFrom, writeLane } from "../executor/executor-calls.ts";
import type { BatchWrite } from "../keys/batch.ts";
import { KeyRequests } from "../keys/key-requests.ts";
import type { CallLimits } from "../queue/call-queue.ts";
import { guardsOf } from "../queue/entry-guards.ts";
import { batchKeyOverheadBytes } from "../queue/queue-memory.ts";
import type { QueuedCall, Task } from "../queue/queued-call.ts";
import { overwriteCombiner } from "./overwrite.ts";
import { KeyUpdate, type UpdateTarget } from "./update.ts";

/** These limit the time for which one chunk blocks the event loop. */
const chunkKeysMax = 256;
const chunkBytesMax = 1 << 20;
/** Values of this size take as much room in the lane as one key. */
const bytesPerKey = chunkBytesMax / chunkKeysMax;

export function writeInChunks(
  target: UpdateTarget,
  executor: ExecutorCalls,
  writes: readonly BatchWrite[],
  limits: CallLimits,
): void {
  const { queue } = target.deps;
  for (let at = 0; at < writes.length;) {
    const node = executor.nodeFor(target.bucket, limits);
    const chunk = new Chunk(target, executor, limits);
    const runsAtOnce = queue.hasRoomForBatch(writeLane);
    for (; at < writes.length && chunk.hasRoomFor(writes[at]!); at++) {
      const write = writes[at]!;
      const isShared = node && mayShare(write, limits) && queue.isFree(write.prepared.name);
      if (!(isShared && (runsAtOnce ? chunk.apply(node, write) : chunk.add(write))))
        write.sendAlone();
    }
    if (runsAtOnce) void chunk.reveal(limits, chunk.memory);
    else chunk.queue();
  }
}

function mayShare({ prepared: { options } }: BatchWrite, limits: CallLimits): boolean {
  const { context, r, w, trace, signal, timeoutMs } = options;
  if (context !== undefined || r !== undefined || w !== undefined || trace) return false;
  const hasSameLimits = signal === limits.signal && timeoutMs === limits.timeoutMs;
  return hasSameLimits && checkedCondition(options) === undefined;
}

/** Writes that the executor has applied, and whose results wait for one commit. */
interface Applied {
  readonly node: LocalNode;
  readonly commit: Commit | undefined;
  /** False for deletes of absent keys, which must run again if the commit fails. */
  readonly hasWritten: boolean;
  readonly writes: BatchWrite[];
  readonly results: Stored[];
}

class Chunk implements Task<unknown> {
  readonly isInternal = true;
  readonly #target: UpdateTarget;
  readonly #executor: ExecutorCalls;
  readonly #limits: CallLimits;
  /** The writes that wait in the queue, by name. */
  readonly #queued = new Map<string, BatchWrite>();
  readonly #applied: Applied[] = [];
  #count = 0;
  #bytes = 0;

  constructor(target: UpdateTarget, executor: ExecutorCalls, limits: CallLimits) {
    this.#target = target;
    this.#executor = executor;
    this.#limits = limits;
  }

  get memory(): number {
    return this.#bytes + this.#count * batchKeyOverheadBytes;
  }

  /** A key that the batch repeats starts a new chunk, which then finds that key busy. */
  hasRoomFor(write: BatchWrite): boolean {
    if (this.#count === 0) return true;
    if (this.#count === chunkKeysMax || this.#bytes + bytesOf(write) > chunkBytesMax) return false;
    return this.#queued.size === 0 || !this.#queued.has(write.prepared.name);
  }

  add(write: BatchWrite): true {
    this.#queued.set(write.prepared.name, write);
    this.#countWrite(write);
    return true;
  }

  /** Returns false, and changes nothing, if the write needs a call of its own. */
  apply(node: LocalNode, write: BatchWrite): boolean {
    const { name, value, options } = write.prepared;
    const key = keyOfName(this.#target.bucket, name);
    const update = replacementOf(value, options, undefined);
    const outcome = node.update(key, update);
    if (outcome?.kind !== "updated") return false;
    const [commit, hasWritten] = [outcome.commit, outcome.version !== undefined];
    let applied = this.#applied.findLast(
      (one) => one.commit === commit && one.hasWritten === hasWritten,
    );
    if (applied === undefined) {
      applied = { node, commit, hasWritten, writes: [], results: [] };
      this.#applied.push(applied);
    }
    const stored = storedFrom(node, key, outcome);
    applied.writes.push(write);
    applied.results.push(overwriteCombiner.resultOf(stored, outcome.count ?? 0, update));
    if (this.#queued.size === 0) this.#countWrite(write);
    return true;
  }

  /** Gives each applied write its result, after its commit. Never rejects. */
  reveal(limits: WaitLimits, bytes: number): Promise<unknown> {
    const share = Math.max(1, this.#bytes / bytesPerKey / this.#count);
    const ends = this.#applied.map(async ({ node, commit, hasWritten, writes, results }) => {
      const rerun = (): boolean => {
        for (const write of writes) write.sendAlone();
        return false;
      };
      const count = Math.ceil(share * writes.length);
      const held = Math.ceil((bytes * writes.length) / this.#count);
      const wait = { result: true, limits, lane: writeLane, count, bytes: held };
      try {
        const again = hasWritten ? undefined : rerun;
        const isDone = await (commit
          ? this.#executor.waits.add({ commit, ...wait, rerun: again })
          : node.resolve(true));
        if (isDone) for (let i = 0; i < writes.length; i++) writes[i]!.succeed(results[i]!);
      } catch (error) {
        for (const write of writes) write.fail(error);
      }
    });
    return Promise.all(ends);
  }

  queue(): void {
    if (this.#queued.size === 0) return;
    const keys = new Map<string, boolean>();
    for (const name of this.#queued.keys()) keys.set(name, true);
    const [guards, bytes, limits] = [guardsOf(keys), this.memory, this.#limits];
    const spec = { keys, guards, lane: writeLane, bytes, limits, isInBatch: true };
    rejecting(() => this.#target.deps.queue.run({ ...spec, access: "update" }, this)).catch(
      (error: unknown) => {
        for (const write of this.#queued.values()) write.fail(error);
      },
    );
  }

  /** Never rejects, because each write receives its own error. */
  run(call: QueuedCall): Promise<unknown> {
    const node = this.#executor.nodeFor(this.#target.bucket, call);
    const alone: Promise<void>[] = [];
    for (const write of this.#queued.values())
      if (node === undefined || !this.apply(node, write)) alone.push(this.#writeAlone(write, call));
    if (alone.length === 0) this.#target.deps.queue.releaseKeys(call);
    return Promise.all([this.reveal(call, 0), ...alone]);
  }

  /** Sends a request, because the executor would release the keys of the whole chunk. */
  async #writeAlone(write: BatchWrite, call: QueuedCall): Promise<void> {
    const { name, value, options } = write.prepared;
    const { deps, bucket } = this.#target;
    const target = { ...this.#target, requests: new KeyRequests(bucket, deps) };
    try {
      const update = new KeyUpdate(target, call, options, name);
      write.succeed(await update.overwrite(value, options));
    } catch (error) {
      write.fail(error);
    }
  }

  #countWrite(write: BatchWrite): void {
    this.#count += 1;
    this.#bytes += bytesOf(write);
  }
}

function bytesOf({ prepared: { name, value } }: BatchWrite): number {
  return name.length + (value?.length ?? 0);
}
