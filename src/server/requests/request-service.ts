/**
 * The path from every listener to the core. Authorizes each command, verifies and signs its causal
 * context, and tracks the requests in flight so that shutdown can wait for them.
 */

import {
  clearTimeout,
  dateNow,
  performance,
  setTimeout,
} from "../../../native-free-engine/base/real-timers.ts";
import { callerIdCount } from "../../core/base/caller-counts.ts";
import { contextFor } from "../../core/consistent/register.ts";
import type { BatchedRequest } from "../../core/events.ts";
import type { PubSubPhase } from "../../core/pubsub/pubsub.ts";
import type { Subscriptions } from "../../core/pubsub/subscriptions.ts";
import { ClusterError, isError } from "../../errors.ts";
import { type Failed, failed } from "../../model/base/failure.ts";
import type { CallerId, Millis, NodeId, RequestId } from "../../model/base/ids.ts";
import type { Key } from "../../model/base/key.ts";
import { deadlineMsMin } from "../../model/base/limits.ts";
import { NumberTable } from "../../model/base/number-table.ts";
import type { PubSubCall } from "../../model/base/pubsub-messages.ts";
import { consistentBucketsOf } from "../../model/ring/consistent-buckets.ts";
import type { RingState } from "../../model/ring/ring-state.ts";
import { isDecimal } from "../../model/updates/counter.ts";
import { isConsistentContext } from "../../model/versions/ballots.ts";
import { withoutWatermark } from "../../model/versions/watermark-context.ts";
import {
  type Command,
  type CommandOf,
  isKeyCommand,
  isWrite,
  type KeyCommand,
  type Mutable,
  type PutCommand,
  type Result,
  type ResultCallback,
  type ResultOf,
  type SendTime,
  type WriteCommand,
} from "../../protocol/commands.ts";
import type { LocalCalls } from "../../protocol/local-calls.ts";
import {
  authorizeCommand,
  type Caller,
  restrictToScopes,
  withoutRepeatedCreation,
} from "../auth/authorization.ts";
import type { ContextKeys } from "../auth/context-keys.ts";
import { type Log, throttleLog } from "../logging/log.ts";
import { KeySampler } from "../metrics/key-sampler.ts";
import { scaleToMemory } from "../resource-limits.ts";
import {
  applyCountsRead,
  hasContext,
  sealContext,
  toClientPage,
  withoutContext,
  withSignedStates,
} from "./client-results.ts";
import {
  fromIdempotentResult,
  type IdempotentCall,
  toIdempotentCommand,
} from "./idempotent-writes.ts";
import { NodeWrites } from "./node-writes.ts";
import { OverwriteRetries } from "./overwrite-retries.ts";
import { databaseBuckets, RedisDatabases } from "./redis-databases.ts";
import { PauseDetector, sendTime, WriteAgeEstimator } from "./request-age.ts";
import { sampleCommand } from "./sampled-calls.ts";

/** The parts of a started node that requests need. */
export interface ServingNode {
  readonly id: NodeId;
  readonly contextKeys: Pick<ContextKeys, "activeKeys" | "open" | "seal">;
  readonly pubsub: {
    subscriptions(): Subscriptions;
    phase(): PubSubPhase;
    /** Reads the core's monotonic clock. */
    now(): Millis;
    call(call: PubSubCall): void;
  };
  /** False while a new cluster waits for its initial members. */
  isReady(): boolean;
  ring(): RingState;
  /** Returns the node to which a request for the consistent key would go first. */
  leaderOf(key: Key): NodeId | undefined;
  /** Passes a command to the core, which calls `reply`. `by` names the caller in the audit log. */
  submit(id: RequestId, command: Command, by: string, caller?: CallerId): void;
  /** Like `submit`, but the core runs the commands as one event. */
  submitBatch(requests: readonly BatchedRequest[]): void;
  readonly executor: LocalCalls;
  /** Handles commands that the server intercepts, such as join. Returns false for others. */
  handleLocally(command: CommandOf<"admin">, by: string, answer: ResultCallback): boolean;
}

/** One command of an authenticated caller. */
export interface ClientRequest {
  readonly caller: Caller;
  readonly command: Command;
  /** The signed causal context of a write. */
  readonly context: Uint8Array | undefined;
  /** On the `performance.now()` clock. */
  readonly receivedAt: Millis;
  /** Estimates when the client sent a write. Undefined if this node built the command and its `sent`. */
  readonly writeAges: WriteAgeEstimator | undefined;
  /** How long the caller waits for an uncertain write's outcome. Default: the command's deadline. */
  readonly outcomeTimeoutMs?: Millis | undefined;
  /** Set for a write of a consistent bucket that has an idempotency key. */
  readonly idempotentCall?: IdempotentCall | undefined;
  /** True if the caller does not see the `next` key of a `scan` command, which may be outside its scope. */
  readonly concealsNextKey: boolean;
  /** Receives the result, whose causal context is removed and passed signed, in `context`. */
  answer(result: Result, context: Uint8Array | undefined): void;
}

/** A command's result and its signed causal context. */
export interface SignedResult<Kind extends Result["kind"]> {
  readonly result: ResultOf<Kind>;
  readonly context: Uint8Array | undefined;
}

const refusalLogIntervalMs = 1_000;
/** Unlike the Redis listener's buffer budget, this also covers the messages of closed connections. */
const publishingBytesMax = scaleToMemory(512 << 20);

export class RequestService {
  readonly overwriteRetries = new OverwriteRetries<SignedResult<"stored">>();
  readonly redisDatabases = new RedisDatabases({
    ring: () => (this.isReady ? this.node.ring() : undefined),
    isStopping: () => this.isDraining,
    submit: (command, by) => new Promise((resolve) => this.submit(command, by, resolve)),
  });
  /** Called when a drain starts. */
  readonly drainListeners: (() => void)[] = [];
  readonly #log: Log;
  readonly #logRefusal: (fields: object) => void;
  readonly wallTime: () => Millis;
  readonly keySampler: KeySampler;
  readonly #pauses = new PauseDetector();
  readonly #writes = new NodeWrites(this);
  /** The commands that the core has not answered yet. */
  readonly #submitted = new NumberTable<ClientRequest | ResultCallback>();
  /** The polls of watches, for which a drain does not wait. */
  readonly #polls = new NumberTable<ResultCallback>();
  /** The calls that the core answers through their own callbacks. Each function fails its call. */
  readonly #directCalls = new NumberTable<(failure: Failed) => void>();
  #node: ServingNode | undefined;
  #lastRequestId: RequestId = 0;
  /** Collects the single-key commands during `inBatch`. */
  #batch: BatchedRequest[] | undefined;
  #lastCallerId: CallerId = 0;
  #heldCount = 0;
  #publishingBytes = 0;
  #state: "serving" | "draining" | "closed" = "serving";
  #onDrained: (() => void) | undefined;

  constructor(log: Log, wallTime: () => Millis = () => dateNow(), keySampler = new KeySampler()) {
    this.#log = log;
    this.wallTime = wallTime;
    this.keySampler = keySampler;
    this.#logRefusal = throttleLog(
      (fields, suppressed) => log.audit("command.refused", { ...fields, suppressed }),
      refusalLogIntervalMs,
    );
  }

  /** Throws NOT_READY until `attach`. Listeners start earlier, so that probes get an answer. */
  get node(): ServingNode {
    if (this.#node === undefined) throw startingError();
    return this.#node;
  }

  get isReady(): boolean {
    return this.#node?.isReady() === true;
  }

  get isDraining(): boolean {
    return this.#state !== "serving";
  }

  get isClosed(): boolean {
    return this.#state === "closed";
  }

  get inFlightCount(): number {
    return this.#submitted.size + this.#heldCount;
  }

  attach(node: ServingNode): void {
    this.#node = node;
  }

  /** Throws NOT_READY if the node takes no new requests. One that has begun may still run commands. */
  checkServing(): void {
    if (this.isDraining)
      throw new ClusterError("NOT_READY", "the node is shutting down; use another node");
    if (!this.node.isReady()) throw startingError();
  }

  /** Makes `drain` wait until `release`, for a request that reads a body or runs several commands. */
  hold(): void {
    this.#heldCount += 1;
  }

  release(): void {
    this.#heldCount -= 1;
    if (this.inFlightCount === 0) this.#onDrained?.();
  }

  /** Logs and returns a FORBIDDEN failure, or returns undefined if the command is allowed. */
  authorize(caller: Caller, command: Command): Failed | undefined {
    const refusal = authorizeCommand(caller.principal, command);
    if (refusal === undefined) return undefined;
    this.logRefusal(caller, command.kind === "admin" ? command.name : command.kind, refusal);
    return refusal;
  }

  logRefusal({ by }: Caller, act: string, refusal: Pick<Failed, "code" | "message">): void {
    this.#logRefusal({ by, act, outcome: refusal.code, why: refusal.message });
  }

  run(request: ClientRequest): void {
    const { by } = request.caller;
    const command = this.#state === "closed" ? stoppedFailure() : this.#admit(request);
    if (command.kind === "failed") this.#answer(request, command);
    else if (
      isKeyCommand(command) &&
      this.redisDatabases.mustWait(command, request.idempotentCall !== undefined)
    )
      this.#submitWhenBucketIsOpen(command, request);
    else if (
      command.kind !== "admin" ||
      !this.node.handleLocally(command, by, (result) => this.#answer(request, result))
    )
      this.#submitRequest(command, request);
  }

  #submitRequest(given: Command, request: ClientRequest): void {
    const { by, id } = request.caller;
    const call = request.idempotentCall;
    const command =
      call && isWrite(given) ? toIdempotentCommand(given, call, this.node.ring()) : given;
    if (command.kind === "failed") {
      this.#answer(request, command);
      return;
    }
    const write = this.#node && this.#writes.begin(command, request.outcomeTimeoutMs);
    if (write === undefined) this.submit(command, by, request);
    else
      this.#writes.run(
        command,
        write,
        (one, done) => this.submit(one, by, done, id),
        (result) => this.#deliver(request, result),
      );
  }

  /** Runs the poll of a watch. May call `answer` synchronously. */
  poll(caller: Caller, command: CommandOf<"changes">, answer: ResultCallback): void {
    const refusal = this.#state === "closed" ? stoppedFailure() : this.authorize(caller, command);
    if (refusal !== undefined) {
      answer(refusal);
      return;
    }
    this.#polls.add(++this.#lastRequestId, (result) =>
      answer(
        result.kind === "changes" ? withSignedStates(this.node, result, command.bucket) : result,
      ),
    );
    this.node.submit(this.#lastRequestId, command, caller.by);
  }

  #submitWhenBucketIsOpen(command: KeyCommand, request: ClientRequest): void {
    const { by } = request.caller;
    const deadlineAt = performance.now() + command.deadlineMs;
    this.hold();
    this.redisDatabases.defer(command, by, () => {
      const deadlineMs = Math.max(deadlineMsMin, Math.floor(deadlineAt - performance.now()));
      const rest = { ...command, deadlineMs };
      // The bucket was created empty, so a context from an earlier read stands for an absent key.
      if (rest.kind === "put" && request.context && this.#predatesDatabase(rest))
        rest.context = contextFor(undefined);
      if (this.#state === "closed") this.#answer(request, stoppedFailure());
      else this.#submitRequest(rest, request);
      this.release();
    });
  }

  /** Whether the put goes to a Redis database, with a context from before that was consistent. */
  #predatesDatabase({ key: { bucket }, context }: PutCommand): boolean {
    const isReady = databaseBuckets.includes(bucket) && this.redisDatabases.isReady(bucket);
    return isReady && (context === undefined || !isConsistentContext(context));
  }

  /** Passes a command to the core without checks. A callback receives the result unsigned. */
  submit(
    command: Command,
    by: string,
    target: ClientRequest | ResultCallback,
    caller = typeof target === "function" ? undefined : target.caller.id,
  ): void {
    this.#lastRequestId += 1;
    this.#submitted.add(this.#lastRequestId, target);
    if (this.#batch !== undefined && isKeyCommand(command))
      this.#batch.push({ id: this.#lastRequestId, command, caller });
    else this.node.submit(this.#lastRequestId, command, by, caller);
  }

  /**
   * Calls `start`, and passes the single-key commands that it runs synchronously to the core as one
   * batch. Each command is still authorized and answered by itself.
   */
  inBatch<T>(start: () => T): T {
    if (this.#batch !== undefined) return start();
    const batch: BatchedRequest[] = [];
    this.#batch = batch;
    try {
      return start();
    } finally {
      this.#batch = undefined;
      if (batch.length > 0) this.node.submitBatch(batch);
    }
  }

  /** Calls either `call.done`, or `onFailure` if the node is overloaded or stops first. */
  callPubSub(call: PubSubCall, onFailure: (failure: Failed) => void): void {
    if (this.#state === "closed") {
      onFailure(interruptedFailure());
      return;
    }
    const bytes = call.kind === "publish" ? call.channel.length + call.message.length : 0;
    if (this.#publishingBytes + bytes > publishingBytesMax) {
      const problem = `unsent messages would exceed the limit of ${publishingBytesMax} bytes`;
      onFailure(failed("OVERLOADED", `${problem}; publish more slowly`));
      return;
    }
    this.#publishingBytes += bytes;
    const id = ++this.#lastRequestId;
    this.#directCalls.add(id, onFailure);
    const done = (result: never): void => {
      this.#publishingBytes -= bytes;
      if (this.#directCalls.take(id)) call.done(result);
    };
    this.node.pubsub.call({ ...call, done } as PubSubCall);
  }

  reply(id: RequestId, result: Result): void {
    const target = this.#submitted.take(id) ?? this.#polls.take(id);
    if (target !== undefined) this.#deliver(target, result);
    if (this.inFlightCount === 0) this.#onDrained?.();
  }

  /** A bug in a listener leaves the core intact, so it fails one request and does not stop the node. */
  #deliver(target: ClientRequest | ResultCallback, result: Result): void {
    if (this.#tryReply(target, result)) return;
    const message = "internal error; see the node's log for details";
    this.#tryReply(target, failed("INTERNAL", message, { applied: "maybe" }));
  }

  #tryReply(target: ClientRequest | ResultCallback, result: Result): boolean {
    try {
      if (typeof target === "function") target(result);
      else this.#answer(target, result);
      return true;
    } catch (error) {
      const what = (isError(error) && error.stack) || String(error);
      this.#log.error("core.failed", { during: "reply", what });
      return false;
    }
  }

  /** Returns the caller ID of a new WebSocket or Redis connection. Those of HTTP callers are odd. */
  newCallerId(): CallerId {
    this.#lastCallerId = (this.#lastCallerId + 2) % callerIdCount;
    return this.#lastCallerId;
  }

  /** Returns the estimator for a new connection whose client chooses its own operation IDs. */
  newWriteAgeEstimator(): WriteAgeEstimator {
    return new WriteAgeEstimator(this.#pauses, performance.now());
  }

  /** How long a request that is read now may have waited in its socket while this node was paused. */
  backlogAgeMs(): Millis {
    return this.#pauses.httpBacklogAgeMs(performance.now());
  }

  /** Estimates when a write was sent by a caller whose requests carry no time. */
  sendTimeOf(timeoutMs: Millis, hasCallerClosed: boolean): SendTime {
    const ageMs = this.backlogAgeMs();
    // Without a pause, a close proves nothing: some callers half-close and still read the response.
    if (ageMs > (hasCallerClosed ? 0 : timeoutMs)) return sendTime(ageMs, 0, "unknown");
    return { at: 0, deadlineAt: timeoutMs, arrivedAt: 0, caller: "waiting", isAwaited: true };
  }

  /** Makes listeners refuse new requests, then waits up to `timeoutMs` for those in flight. */
  drain(timeoutMs: number): Promise<void> {
    this.#state = "draining";
    for (const listener of this.drainListeners) listener();
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, timeoutMs);
      this.#onDrained = () => {
        clearTimeout(timer);
        resolve();
      };
      if (this.inFlightCount === 0) this.#onDrained();
    });
  }

  close(): void {
    this.#state = "closed";
    this.#pauses.stop();
    for (const id of [...this.#submitted.keys(), ...this.#polls.keys()])
      this.reply(id, interruptedFailure());
    for (const id of this.#directCalls.keys()) this.#directCalls.take(id)?.(interruptedFailure());
  }

  /** Authorizes and returns the command for the core. A write gets its verified context and send time. */
  #admit(request: ClientRequest): Command | Failed {
    const { caller, context, receivedAt, writeAges } = request;
    const command =
      request.command.kind === "admin" && this.#node !== undefined
        ? withoutRepeatedCreation(caller.principal, request.command, this.#node.ring())
        : request.command;
    const refusal = this.authorize(caller, command);
    if (refusal !== undefined) return refusal;
    if (command.kind === "scan" && caller.principal.scopes && !request.concealsNextKey) {
      const problem = "is limited to key prefixes and may not scan in token order";
      return failed("FORBIDDEN", `${caller.principal.name} ${problem}; upgrade the client`);
    }
    if (!isWrite(command)) return restrictToScopes(caller.principal, command);
    const put: Mutable<WriteCommand> = { ...command };
    if (writeAges !== undefined) put.sent = writeAges.sendTimeOf(put, receivedAt);
    if (put.kind !== "put") return put;
    const verified = context?.length ? this.node.contextKeys.open(context, put.key) : undefined;
    if (verified?.kind === "failed") return verified;
    // Ignore an unsigned context, because it could be forged.
    put.context = verified && withoutWatermark(verified.context);
    put.fastest = verified?.fastest ?? 0;
    // A set with a context is an ordinary put.
    if (verified !== undefined) put.readFirst = undefined;
    if (verified?.counter) applyCountsRead(put, verified.counter, this.wallTime());
    if (context === undefined && !put.olderSiblings?.length && isDecimal(put.value))
      put.role ??= "set";
    // An empty context, as from a scan, covers no value. Without a condition it would replace any.
    if (context?.length === 0 && consistentBucketsOf(this.node.ring()).has(put.key.bucket))
      put.context = contextFor(undefined);
    if (verified !== undefined && this.#predatesDatabase(put)) put.context = contextFor(undefined);
    return put;
  }

  #answer(request: ClientRequest, given: Result): void {
    const { command, idempotentCall: call } = request;
    const result =
      call && isWrite(command)
        ? fromIdempotentResult(command, given, call, this.node.ring())
        : given;
    sampleCommand(this.keySampler, command, result);
    if (result.kind === "failed" && result.code === "NOT_READY" && isWrite(command))
      request.writeAges?.recordRefusal(command.operation, performance.now());
    if (hasContext(result) && "key" in command)
      request.answer(withoutContext(result), sealContext(this.node, result, command.key));
    else if (result.kind === "page" && (command.kind === "scan" || command.kind === "range"))
      request.answer(toClientPage(this.node, result, command), undefined);
    else request.answer(result, undefined);
  }
}

function interruptedFailure(): Failed {
  return failed("CLOSED", "the node stopped before the request completed", { applied: "maybe" });
}

function stoppedFailure(): Failed {
  return failed("NOT_READY", "the node has stopped; use another node");
}

function startingError(): ClusterError {
  return new ClusterError("NOT_READY", "the node is starting; retry or use another node");
}
