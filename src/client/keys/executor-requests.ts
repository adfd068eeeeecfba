/**
 * The single-key operations of calls that have waited in the client's queue, or that hold their key there, as
 * `modify` does. They run on the executor of a node in this thread if it accepts them, and else send a request.
 */

import { replacementOf } from "../../calls/writes.ts";
import type { Key } from "../../model/base/key.ts";
import type { Update } from "../../model/updates/update.ts";
import type { Found, Stored } from "../api.ts";
import type { ClientDeps } from "../client-deps.ts";
import { checkExpiry } from "../convert/input.ts";
import { LazyContext } from "../convert/lazy-context.ts";
import { foundBytesOf } from "../convert/local-results.ts";
import type { CallScope } from "../dispatch/call.ts";
import { contextOf, type ExecutorCalls } from "../executor/executor-calls.ts";
import type { CallQueue } from "../queue/call-queue.ts";
import { QueuedCall } from "../queue/queued-call.ts";
import {
  KeyRequests,
  type ReadOptions,
  type UpdateResult,
  type WriteOptions,
} from "./key-requests.ts";

type UpdateOptions = Parameters<KeyRequests["update"]>[2];

export function requestsOf(bucket: string, deps: ClientDeps): KeyRequests {
  const { executor } = deps;
  return executor ? new ExecutorRequests(bucket, deps, executor) : new KeyRequests(bucket, deps);
}

class ExecutorRequests extends KeyRequests {
  readonly #executor: ExecutorCalls;
  readonly #queue: CallQueue;

  constructor(bucket: string, deps: ClientDeps, executor: ExecutorCalls) {
    super(bucket, deps);
    this.#executor = executor;
    this.#queue = deps.queue;
  }

  override get(key: Key, options: ReadOptions, call: CallScope): Promise<Found> {
    const mayRun = options.reservation === undefined && !call.signal?.aborted;
    const node = mayRun ? this.#executor.nodeFor(key.bucket, options) : undefined;
    const read = node?.read(key);
    if (node === undefined || read === undefined) return super.get(key, options, call);
    if (call instanceof QueuedCall && call.access === "read") this.#queue.releaseKeys(call);
    const { value, commit } = read;
    const context = contextOf(node, key.bucket, key.bytes, value);
    if (commit === undefined) return node.resolve(foundBytesOf(value, context));
    const rerun = (): Promise<Found> => this.get(key, options, call);
    return this.#executor.foundAfter(commit, value, context, { limits: call, bytes: 0, rerun });
  }

  override update(
    key: Key,
    update: Update,
    options: UpdateOptions,
    call: CallScope,
  ): Promise<UpdateResult> {
    return this.#tryUpdate(key, update, options, call) ?? super.update(key, update, options, call);
  }

  override put(
    key: Key,
    value: Uint8Array | undefined,
    options: WriteOptions,
    call: CallScope,
  ): Promise<Stored> {
    const { context } = options;
    const node = context instanceof LazyContext && this.#executor.nodeFor(key.bucket, options);
    const condition = node ? context.conditionFor(node.signVersion, key) : undefined;
    // Any other context needs a request, whose node verifies the signature.
    if (context !== undefined && condition === undefined)
      return super.put(key, value, options, call);
    checkExpiry(options);
    const update = replacementOf(value, options, condition);
    const updated = this.#tryUpdate(key, update, options, call);
    return updated?.then(({ stored }) => stored) ?? super.put(key, value, options, call);
  }

  #tryUpdate(
    key: Key,
    update: Update,
    options: UpdateOptions,
    call: CallScope,
  ): Promise<UpdateResult> | undefined {
    const mayRun = options.reservationId === undefined && !call.signal?.aborted;
    const node = mayRun ? this.#executor.nodeFor(key.bucket, options) : undefined;
    if (node === undefined) return undefined;
    const resultOf = (stored: Stored, count: number): UpdateResult => {
      // A write is the last step of its call, but combined patches may take several.
      const isLast = stored.version !== undefined && update.kind !== "patch";
      if (isLast && call instanceof QueuedCall) this.#queue.releaseKeys(call);
      return { stored, count };
    };
    const rerun = (): Promise<UpdateResult> => this.update(key, update, options, call);
    return this.#executor.update(node, key, update, resultOf, { limits: call, bytes: 0, rerun });
  }
}
