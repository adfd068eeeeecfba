/**
 * Runs a client's reads and writes on the executor of a sole member in this thread. Each method runs its call
 * at once, or returns undefined and changes nothing. The caller then sends a request, which can wait in the node.
 */
import type { Context } from "../../calls/context.ts";
import { isClusterError, toError } from "../../errors.ts";
import type { Key } from "../../model/base/key.ts";
import type { KeyOperation, OperationResult } from "../../model/updates/atomic.ts";
import type { Update } from "../../model/updates/update.ts";
import type { Sibling } from "../../model/versions/versions.ts";
import type { Commit, LocalRefusal, LocalUpdate } from "../../protocol/local-calls.ts";
import type { BytesInput, Found, ReadWriteOptions, Stored } from "../api.ts";
import type { LocalNode } from "../connection/transport.ts";
import { checkedOptionalTimeout, checkedSignal } from "../convert/input.ts";
import { LazyContext } from "../convert/lazy-context.ts";
import { foundBytesOf, storedOf } from "../convert/local-results.ts";
import type { CallQueue } from "../queue/call-queue.ts";
import { laneOf } from "../timing/lane.ts";
import type { CommitWaits, WaitLimits } from "./commit-waits.ts";

export const readLane: number = laneOf(false, true);
export const writeLane: number = laneOf(true, true);

/** What a call needs while its result waits for a commit. */
export interface LocalCall<T> {
  readonly limits: WaitLimits;
  /** The memory of the call. It is 0 for a call that the queue counts. */
  readonly bytes: number;
  /** Runs the call again, if it has not written, and has read a write whose commit then fails. */
  readonly rerun: () => Promise<T>;
}

export class ExecutorCalls {
  readonly waits: CommitWaits;
  readonly #currentNode: () => LocalNode | undefined;
  readonly #queue: CallQueue;

  constructor(currentNode: () => LocalNode | undefined, queue: CallQueue, waits: CommitWaits) {
    this.#currentNode = currentNode;
    this.#queue = queue;
    this.waits = waits;
  }

  /**
   * Returns the node, if its executor serves the bucket now, and the options need no request. Only a request
   * checks a quorum against the ring, or records a trace. Only the queue reports invalid limits, or an abort.
   */
  nodeFor(bucket: string, options: ReadWriteOptions): LocalNode | undefined {
    const node = this.#currentNode();
    if (node === undefined || !this.#queue.mayUseExecutor || !node.serves(bucket)) return undefined;
    const { r, w, trace, signal, timeoutMs } = options;
    if (r !== undefined || w !== undefined || trace) return undefined;
    try {
      checkedOptionalTimeout(timeoutMs);
      return checkedSignal(signal)?.aborted ? undefined : node;
    } catch {
      return undefined;
    }
  }

  /** Resolves with the bytes of a read, once the write that it has found is durable. */
  foundAfter(
    commit: Commit,
    stored: Sibling | undefined,
    context: Context,
    { limits, bytes, rerun }: LocalCall<Found>,
  ): Promise<Found> {
    const result = foundBytesOf(stored, context);
    const held = bytes + (stored?.value.length ?? 0);
    return this.waits.add({ commit, result, limits, lane: readLane, count: 1, bytes: held, rerun });
  }

  update<T>(
    node: LocalNode,
    key: Key,
    update: Update,
    resultOf: (stored: Stored, count: number, update: Update) => T,
    call: LocalCall<T>,
  ): Promise<T> | undefined {
    const outcome = node.update(key, update);
    if (outcome === undefined) return undefined;
    if (outcome.kind === "refused") return this.#refuse(outcome, call);
    const result = resultOf(storedFrom(node, key, outcome), outcome.count ?? 0, update);
    return this.#reveal(node, outcome.commit, result, outcome.version !== undefined, call);
  }

  runOperations(
    node: LocalNode,
    operations: readonly KeyOperation[],
    call: LocalCall<readonly OperationResult[]>,
  ): Promise<readonly OperationResult[]> | undefined {
    const outcome = node.runOperations(operations);
    if (outcome === undefined) return undefined;
    if (outcome.kind === "refused") return this.#refuse(outcome, call);
    return this.#reveal(node, outcome.commit, outcome.results, outcome.hasWritten, call);
  }

  /** Resolves in a later event-loop turn. Meanwhile the client has a pending call, for which `close` waits. */
  waitForTime(node: LocalNode, limits: WaitLimits): Promise<void> {
    return this.waits.waitFor(node.waitForTime(), limits);
  }

  /** Runs one step of a call that reads a view. If the step waits for the disk, it has the call's timeout. */
  readView<T>(limits: WaitLimits, read: () => T | Promise<T>): T | Promise<T> {
    this.#queue.checkMayContinue(limits.signal);
    const explain = (error: unknown): never => {
      throw isClusterError(error) ? this.waits.explained(error) : error;
    };
    try {
      const result = read();
      return result instanceof Promise ? this.waits.waitFor(result.catch(explain), limits) : result;
    } catch (error) {
      return explain(error);
    }
  }

  #reveal<T>(
    node: LocalNode,
    commit: Commit | undefined,
    result: T,
    hasWritten: boolean,
    { limits, bytes, rerun }: LocalCall<T>,
  ): Promise<T> {
    if (commit === undefined) return node.resolve(result);
    const lane = hasWritten ? writeLane : readLane;
    const again = hasWritten ? undefined : rerun;
    return this.waits.add({ commit, result, limits, lane, count: 1, bytes, rerun: again });
  }

  async #refuse<T>({ failure, commit }: LocalRefusal, call: LocalCall<T>): Promise<T> {
    const { limits, bytes } = call;
    const rerun = async () => ({ result: await call.rerun() });
    const wait = { result: undefined, limits, lane: readLane, count: 1, bytes, rerun };
    // A loop of failing calls must let timers run.
    const again = await (commit
      ? this.waits.add<{ result: T } | undefined>({ commit, ...wait })
      : this.#currentNode()?.resolve(undefined));
    if (again === undefined) throw toError(failure);
    return again.result;
  }
}

/** `key` has the prefix of the view. */
export function contextOf(
  node: LocalNode,
  bucket: string,
  key: BytesInput,
  stored: Sibling | undefined,
): Context {
  return new LazyContext(node.signVersion, bucket, key, stored?.dot, node.id);
}

export function storedFrom(node: LocalNode, key: Key, { value, version }: LocalUpdate): Stored {
  return storedOf(version, contextOf(node, key.bucket, key.bytes, value));
}
