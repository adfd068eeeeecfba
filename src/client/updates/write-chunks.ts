/**
 * Sends the writes of `setMany`, `putMany` and `deleteMany` in chunks, if a sole member runs in this thread.
 * A chunk is one call and one `atomic` request, which the node commits in one phase. That saves each key
 * its own call, request and round.
 *
 * A write is sent alone if it has a condition or a request option of its own, or if its key has a pending
 * call, for which the whole chunk would wait. If the node refuses a chunk, as on a full disk or for one
 * locked key, each of its writes is repeated alone, so that each key has its own result.
 */
import { assert } from "../../../native-free-engine/base/assert.ts";
import { newOperation } from "../../calls/operation-ids.ts";
import { replacementOf } from "../../calls/writes.ts";
import type { Key } from "../../core/base/key.ts";
import { transactionLimits } from "../../core/base/limits.ts";
import { atomicCommand } from "../../core/commands.ts";
import { batchWriteResults, supports } from "../../core/ring/features.ts";
import { isSoleMember } from "../../core/ring/ring-state.ts";
import type { OperationResult } from "../../core/updates/atomic.ts";
import { isClusterError } from "../../errors.ts";
import type { Stored } from "../api.ts";
import type { DirectReader } from "../connection/transport.ts";
import { checkedCondition } from "../convert/input.ts";
import { keyOfName } from "../convert/key-names.ts";
import { storedFromReply, unexpectedReplyError } from "../convert/results.ts";
import type { BatchWrite, WriteSender } from "../keys/batch.ts";
import { KeyRequests } from "../keys/key-requests.ts";
import type { CallLimits } from "../queue/call-queue.ts";
import { batchKeyOverheadBytes } from "../queue/queue-memory.ts";
import type { QueuedCall, Task } from "../queue/queued-call.ts";
import { laneOf } from "../timing/lane.ts";
import { KeyUpdate, type Overwritten, type UpdateTarget } from "./update.ts";

/** These limit the time for which one chunk blocks the event loop. */
const chunkKeysMax = 256;
const chunkBytesMax = 1 << 20;
const lane = laneOf(true, true);

/** Returns undefined if each write of the batch needs its own call. */
export function chunkSenderFor(target: UpdateTarget, limits: CallLimits): WriteSender | undefined {
  const { deps, requests, session } = target;
  const [ring, node] = [deps.ring(), deps.directReader?.()];
  if (ring === undefined || node === undefined || !supports(ring, batchWriteResults))
    return undefined;
  // A pending `clear` must learn of each key's call.
  if (session !== undefined || !requests.isConsistent || deps.clears.size > 0) return undefined;
  const isSole = ring.members.some(({ id }) => isSoleMember(ring, id));
  return isSole ? new ChunkSender(target, node, limits) : undefined;
}

class ChunkSender implements WriteSender {
  readonly #target: UpdateTarget;
  readonly #node: DirectReader;
  readonly #limits: CallLimits;
  #writes: BatchWrite[] = [];
  #names = new Map<string, true>();
  #bytes = 0;

  constructor(target: UpdateTarget, node: DirectReader, limits: CallLimits) {
    this.#target = target;
    this.#node = node;
    this.#limits = limits;
  }

  send(write: BatchWrite): void {
    const { name, value } = write.prepared;
    const bytes = name.length + (value?.length ?? 0);
    if (this.#names.has(name) || this.#bytes + bytes > chunkBytesMax) this.flush();
    if (!this.#mayShareRequest(write) || this.#target.deps.queue.hasCallOf(name)) {
      write.sendAlone();
      return;
    }
    this.#names.set(name, true);
    this.#bytes += bytes;
    if (this.#writes.push(write) === chunkKeysMax) this.flush();
  }

  flush(): void {
    const [writes, keys] = [this.#writes, this.#names];
    const bytes = this.#bytes + writes.length * batchKeyOverheadBytes;
    [this.#writes, this.#names, this.#bytes] = [[], new Map(), 0];
    if (writes.length > 1) void this.#queue(writes, keys, bytes);
    else writes[0]?.sendAlone();
  }

  #mayShareRequest({ prepared: { options } }: BatchWrite): boolean {
    const { context, r, w, trace, signal, timeoutMs } = options;
    if (context !== undefined || r !== undefined || w !== undefined || trace) return false;
    const hasSameLimits = signal === this.#limits.signal && timeoutMs === this.#limits.timeoutMs;
    return hasSameLimits && checkedCondition(options) === undefined;
  }

  async #queue(writes: BatchWrite[], keys: Map<string, true>, bytes: number): Promise<void> {
    const limits = this.#limits;
    const spec = { keys, access: "update", lane, bytes, limits, isInBatch: true } as const;
    try {
      const task = new ChunkTask(this.#target, this.#node, writes);
      for (const [i, outcome] of (await this.#target.deps.queue.run(spec, task)).entries()) {
        if (outcome.status === "fulfilled") writes[i]!.succeed(outcome.value);
        else writes[i]!.fail(outcome.reason);
      }
    } catch (error) {
      for (const write of writes) write.fail(error);
    }
  }
}

class ChunkTask implements Task<PromiseSettledResult<Stored>[]> {
  readonly isInternal = true;
  readonly #target: UpdateTarget;
  readonly #node: DirectReader;
  readonly #writes: readonly BatchWrite[];

  constructor(target: UpdateTarget, node: DirectReader, writes: readonly BatchWrite[]) {
    this.#target = target;
    this.#node = node;
    this.#writes = writes;
  }

  async run(call: QueuedCall): Promise<PromiseSettledResult<Stored>[]> {
    try {
      return await this.#writeTogether(call);
    } catch (error) {
      if (!isClusterError(error) || error.applied !== "no") throw error;
      // The wait for one key's lock must not use up the time of the others.
      if (error.code === "CONFLICT") call.deadline.restart();
      return Promise.allSettled(this.#writes.map((write) => this.#writeAlone(write, call)));
    }
  }

  async #writeTogether(call: QueuedCall): Promise<PromiseFulfilledResult<Stored>[]> {
    const { deps, bucket } = this.#target;
    const operations = this.#writes.map(({ prepared: { name, value, options } }) => ({
      key: keyOfName(bucket, name),
      update: replacementOf(value, options, undefined),
      condition: undefined,
    }));
    const command = atomicCommand(operations, newOperation(), 0);
    const { result } = await deps.calls.run({
      command: { ...command, partSizes: partSizesOf(operations.length) },
      keyCount: operations.length,
      position: command.key,
      bucket: new KeyRequests(bucket, deps),
      signedContext: undefined,
      preferred: 0,
      lane,
      deadline: call.deadline,
      signal: call.signal,
    });
    if (result.kind !== "atomic") throw unexpectedReplyError(result);
    // A part without conditions fails only if its old values are too large, and so are the chunk's.
    assert(!result.failures?.some(Boolean), "the node refuses a chunk as a whole");
    return operations.map(({ key, update }, i) => ({
      status: "fulfilled",
      value: this.#storedOf(key, update.kind === "delete", result.results[i]!),
    }));
  }

  #storedOf(key: Key, isDelete: boolean, { version, count }: OperationResult): Overwritten {
    const stored = storedFromReply(this.#node.writeReply(key, version, !isDelete && count !== 0));
    return isDelete ? { ...stored, existed: count === 1 } : stored;
  }

  async #writeAlone({ prepared }: BatchWrite, call: QueuedCall): Promise<Stored> {
    const { name, value, options, method } = prepared;
    const target = this.#target;
    if (method === "put")
      return target.requests.put(keyOfName(target.bucket, name), value, options, call);
    return new KeyUpdate(target, call, options, name).overwrite(value, options);
  }
}

/**
 * Divides a chunk into the transactions of a batch. With two or more, a node refuses it as soon as one
 * key stays locked, instead of waiting until the timeout.
 */
function partSizesOf(count: number): number[] {
  const partCount = Math.max(2, Math.ceil(count / transactionLimits.keys));
  return Array.from({ length: partCount }, (_, i) => Math.floor((count + i) / partCount));
}
