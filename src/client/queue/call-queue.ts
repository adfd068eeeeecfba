/**
 * Decides when each call of a client starts. A call first waits for the earlier calls of its keys, and
 * then for room in a request window. Until it starts it has built no request, so it takes little
 * memory, and it is certainly not applied if it fails.
 *
 * A call is in one of these states:
 * - `blocked`: an earlier call of one of its keys has not ended (key-order.ts).
 * - `throttled`: it has a caller's function, and the running ones fill their memory (function-pools.ts).
 * - `ready`: it waits only for room in its lane (timing/lane.ts).
 * - `running`: its task sends requests through the dispatcher.
 *
 * The default timeout limits the time without progress, not the total wait. It restarts whenever a
 * call ahead in the same queue is served (timing/deadline.ts).
 *
 * Example: a program calls `set` for 100,000 different keys without awaiting them. The first calls
 * start at once and fill the request windows. The others become `ready`, and start as replies arrive.
 * The last one may wait far longer than the default timeout of 5 s, and still succeeds. If the cluster
 * stops replying, the waiting calls fail 5 s after the last reply, with `applied: "no"`.
 */

import { AsyncResource } from "node:async_hooks";
import {
  type CallMemory,
  exemptNestedCallsMax,
} from "../../../native-free-engine/base/call-memory.ts";
import {
  clearTimeout,
  performance,
  queueMicrotask,
  setImmediate,
  setTimeout,
} from "../../../native-free-engine/base/real-timers.ts";
import { ClusterError, isClusterError } from "../../errors.ts";
import { deadlineMsDefault } from "../../model/base/limits.ts";
import type { Command } from "../../protocol/commands.ts";
import type { CallOptions } from "../api.ts";
import { checkedOptionalTimeout, checkedSignal } from "../convert/input.ts";
import { abortedError } from "../dispatch/call.ts";
import type { CallDispatcher } from "../dispatch/call-dispatcher.ts";
import { untilAborted } from "../dispatch/until-aborted.ts";
import { AbortWatch } from "../timing/abort-watch.ts";
import { Deadline } from "../timing/deadline.ts";
import { keylessLane, type LaneProgress, laneCount, showsProgress } from "../timing/lane.ts";
import {
  enclosingCall,
  lastProgressOf,
  passProgressAlongChains,
  reportProgressToFunctions,
  runFunctionOf,
  warnAboutSlowFunction,
} from "./caller-functions.ts";
import { placeholderOf } from "./entry-guards.ts";
import { currentPool, type FunctionPool } from "./function-pools.ts";
import { KeyHolds } from "./key-holds.ts";
import { batchOf, functionAhead, hasWriteBefore, KeyOrder, queuesWrittenBy } from "./key-order.ts";
import { callOverheadBytes, type FunctionBytes, newCallMemory } from "./queue-memory.ts";
import { type Access, type KeyQueue, QueuedCall, type Task } from "./queued-call.ts";
import { ReadyCalls } from "./ready-calls.ts";

export interface CallLimits extends Pick<CallOptions, "timeoutMs" | "signal"> {
  /** Set for a read or the commit of a transaction function that holds keys (key-holds.ts). */
  readonly hold?: QueuedCall | undefined;
}

export interface CallSpec {
  /**
   * The name of one key (see `toMapKey`), or a map from the name of each key to whether the call
   * writes it.
   */
  readonly keys: string | ReadonlyMap<string, boolean> | undefined;
  /** The names of further keys, with whose writes the call keeps its order (key-order.ts). */
  readonly guards?: readonly string[] | undefined;
  /** The `sequence` as of which the guards apply. Default: that of the call. */
  readonly guardPlace?: number | undefined;
  readonly access: Access;
  readonly lane: number;
  /** The size of the keys and values that the call holds. */
  readonly bytes: number;
  /** Set if the task runs a caller's function. */
  readonly functionBytes?: FunctionBytes | undefined;
  readonly limits: CallLimits;
  /**
   * Set for one key of a call such as `setMany`, which `checkRoom` has admitted as a whole. The
   * timeout of such a write restarts as the default timeout does.
   */
  readonly isInBatch?: boolean | undefined;
  /** The call starts at the end of the turn or later, so that the turn's other calls can share its request. */
  readonly isDeferred?: boolean;
  /** Replaces `limits.timeoutMs`. */
  readonly deadline?: Deadline | undefined;
  /** For a read of one key: it passes the waiting calls that are later than this `sequence`. */
  readonly place?: number | undefined;
  /** Set for a call of one request. */
  readonly command?: Command;
}

/**
 * A timeout check visits every waiting call. Checks are spaced so that they visit at most this many
 * calls per ms, which bounds their CPU time.
 */
const checkedCallsPerMs = 1_000;
/**
 * A read with a hard deadline stops waiting for a `modify` or `update` function of its key once that
 * function has made no progress for this fraction of the read's timeout. A hold ends when a call that waits
 * for it has used this fraction of its timeout, so that no call fails because of one.
 */
const passFraction = 0.75;
/**
 * A lane has no room while this many of its keys wait for a commit of the executor, and one turn starts this
 * many calls on the executor. That limits the time for which a queued burst blocks the event loop.
 */
const executedKeysMax = 1_024;
const pointerBytes = 8;

export class CallQueue {
  /** Throws to refuse a call before it is queued. */
  checkCall: ((spec: CallSpec) => void) | undefined;
  readonly #dispatcher: CallDispatcher;
  readonly #timeoutMs: number | undefined;
  readonly #callsMax: number;
  readonly #order = new KeyOrder((call) => this.#onUnblocked(call));
  readonly #lanes = Array.from({ length: laneCount }, () => ({
    ready: new ReadyCalls(),
    memory: newCallMemory(isExemptNestedCall),
    /** The keys whose results wait for a commit of the executor. */
    executedCount: 0,
  }));
  readonly #pools: FunctionPool[] = [];
  /** When a call with a function was last served, on the call clock. */
  #functionServedAt = Number.NEGATIVE_INFINITY;
  /** The calls that have not started, oldest first. */
  readonly #waiting = new Set<QueuedCall>();
  readonly #aborts = new AbortWatch<QueuedCall>((call) =>
    this.fail(call, abortedError(call.signal, "no")),
  );
  readonly #sleepAborts = new AbortWatch<() => void>((wake) => wake());
  /**
   * For each sleeping call that yields, the function that wakes it when another call queues behind it.
   */
  readonly #wakeUps = new Map<QueuedCall | undefined, () => void>();
  readonly #endListeners = new Set<(call: QueuedCall) => void>();
  readonly #now = (): number => this.#dispatcher.clock.timeAt(performance.now());
  readonly #holds = new KeyHolds(this.#order, this.#now);
  #sequence = 0;
  #pendingCount = 0;
  /** The waiting calls that count against `requestsMax`. */
  #countedCalls = 0;
  /** The sum of the lanes' `executedCount`. */
  #executedCount = 0;
  /** The calls that have left the call order in `releaseKeys`, since the queue last started calls. */
  #releasedCount = 0;
  #nextLane = 0;
  #isStartScheduled = false;
  #nextCheckAt = Number.POSITIVE_INFINITY;
  #lastCheckAt = Number.NEGATIVE_INFINITY;
  /** Calls that are refused together share an error, whose stack trace costs more than a call. */
  #lastRefusal: ClusterError | undefined;
  #isClosed = false;

  /** The options are those that the caller gave to `connect`. */
  constructor(
    dispatcher: CallDispatcher,
    options: { timeoutMs?: number | undefined; requestsMax?: number | undefined } = {},
  ) {
    this.#dispatcher = dispatcher;
    this.#timeoutMs = options.timeoutMs;
    this.#callsMax = options.requestsMax ?? Number.POSITIVE_INFINITY;
    dispatcher.onRoom = () => this.#scheduleStart();
    dispatcher.clock.onTick((now) => this.#onTick(now));
  }

  /** Batches and prefetches use only half of `requestsMax`, which leaves room for other calls. */
  get hasSpareCapacity(): boolean {
    if (this.memoryOf(keylessLane).isFull) return false;
    return 2 * (this.#dispatcher.pendingCount + 1) <= this.#callsMax;
  }

  memoryOf(lane: number): CallMemory {
    return this.#lanes[lane]!.memory;
  }

  /** False if the caller gave `timeoutMs` to `connect`, which makes it a hard deadline. */
  get hasDefaultTimeout(): boolean {
    return this.#timeoutMs === undefined;
  }

  get isIdle(): boolean {
    return this.#pendingCount === 0;
  }

  /** The `sequence` of the next call. */
  get nextSequence(): number {
    return this.#sequence;
  }

  /** The current time of the call clock. */
  get time(): number {
    return this.#now();
  }

  progressOf(lane: number): LaneProgress {
    return this.#dispatcher.progress[lane]!;
  }

  /** Whether a new call may skip the queue: the queue would admit it, and no call waits for room in the lane. */
  mayBypass(lane: number): boolean {
    const { ready, memory } = this.#lanes[lane]!;
    if (ready.size > 0 || memory.isFull || this.#isAtCallsMax) return false;
    return lane < keylessLane || this.checkCall === undefined;
  }

  /** Whether the queue has no call that a new call of the key must follow. */
  isFree(name: string): boolean {
    if (this.#order.keyCount === 0) return true;
    const placeholder = placeholderOf(name);
    return !this.#order.has(name) && (placeholder === undefined || !this.#order.has(placeholder));
  }

  get hasWrites(): boolean {
    return this.#order.hasWrites;
  }

  /** Whether the queue would start a further call of a batch now. */
  hasRoomForBatch(lane: number): boolean {
    return this.mayBypass(lane) && this.#hasRoom(lane);
  }

  hasCallOf(name: string): boolean {
    return this.#order.has(name);
  }

  /** False while a failed transaction could still undo a write. Only the dispatcher delays such writes. */
  get mayUseExecutor(): boolean {
    return !this.#isClosed && !this.#dispatcher.hasAbandonedTransactions;
  }

  /** The number of keys that have a pending call. */
  get busyKeyCount(): number {
    return this.#order.keyCount;
  }

  /** Runs the task in its turn. Throws synchronously if the call is refused. */
  run<T>(spec: CallSpec, task: Task<T>): Promise<T> {
    const { keys, access, lane, limits, isInBatch = false } = spec;
    const now = performance.now();
    const deadline =
      spec.deadline ?? this.#newDeadline(limits, now, isInBatch && access !== "read");
    const signal = checkedSignal(limits.signal);
    if (this.#isClosed) throw closedError();
    this.checkCall?.(spec);
    if (signal?.aborted) throw abortedError(signal, "no");
    const call = new QueuedCall(task, access, lane, deadline, signal);
    call.isInBatch = isInBatch;
    call.sequence = this.#sequence++;
    call.parent = limits.hold?.runningFunction ? limits.hold : enclosingCall();
    if (spec.guards !== undefined)
      for (const name of spec.guards) this.#order.addGuard(call, name, spec.guardPlace);
    if (typeof keys === "string") this.#order.add(call, keys, access !== "read", spec.place);
    else for (const [name, isWrite] of keys ?? []) this.#order.add(call, name, isWrite);
    call.parent?.runningFunction?.calls.add(call);
    this.#pendingCount += 1;
    this.#dispatcher.clock.retain(now);
    const result = new Promise<T>((resolve, reject) => {
      call.resolve = resolve as QueuedCall["resolve"];
      call.reject = reject;
    });
    this.#admit(call, spec, now);
    return result;
  }

  /** Throws if a call that has not written must stop. */
  checkMayContinue(signal: AbortSignal | undefined): void {
    if (this.#isClosed) throw closedError();
    if (signal?.aborted) throw abortedError(signal, "no");
  }

  /** Adds a running call without keys or a task, with the default timeout. End it with `succeed`. */
  track(lane: number): QueuedCall {
    const { clock } = this.#dispatcher;
    const now = performance.now();
    clock.retain(now);
    const deadline = new Deadline(clock, now, deadlineMsDefault, false);
    const call = new QueuedCall(noTask, "read", lane, deadline, undefined);
    call.state = "running";
    call.sequence = this.#sequence++;
    call.resolve = ignore;
    this.#pendingCount += 1;
    return call;
  }

  /** Counts the keys and the memory of a result that waits for a commit. Both are negative once it has ended. */
  countExecuted(lane: number, count: number, bytes: number): void {
    this.#lanes[lane]!.executedCount += count;
    this.#lanes[lane]!.memory.add(bytes);
    this.#executedCount += count;
    if (count < 0) this.#scheduleStart();
  }

  /** As a reply does, a commit restarts the default timeouts of the calls that wait for room. */
  recordProgress(lane: number): void {
    this.progressOf(lane).recordReply(this.#now(), 0);
  }

  /** Lets the later calls of its keys start, once the executor has run the last step of a call. */
  releaseKeys(call: QueuedCall): void {
    this.#releasedCount += 1;
    this.#order.delete(call, this.#now);
  }

  /** Returns the deadline of a call that has skipped the queue, or that is running, unless that is the default timeout. */
  hardDeadlineOf(limits: CallLimits & Pick<CallSpec, "deadline">): Deadline | undefined {
    if (limits.deadline !== undefined) return limits.deadline.isHard ? limits.deadline : undefined;
    return (limits.timeoutMs ?? this.#timeoutMs) === undefined
      ? undefined
      : this.#newDeadline(limits);
  }

  get #isAtCallsMax(): boolean {
    const count = this.#dispatcher.pendingCount + this.#countedCalls + this.#executedCount;
    return count >= this.#callsMax;
  }

  #newDeadline({ timeoutMs }: CallLimits, now = performance.now(), restarts = false): Deadline {
    const given = checkedOptionalTimeout(timeoutMs ?? this.#timeoutMs);
    const ms = given ?? deadlineMsDefault;
    return new Deadline(this.#dispatcher.clock, now, ms, given !== undefined && !restarts);
  }

  /** Returns the error for a new call or batch, if the queue is full. */
  checkRoom(lane: number, counts = true): Error | undefined {
    if (!counts || !this.#isAtCallsMax) return this.memoryOf(lane).refusal();
    const message = `${this.#callsMax} calls are pending; wait for some to finish, or raise requestsMax`;
    return this.#refusal("OVERLOADED", message);
  }

  /** Starts the waiting calls that can share the request of `first`. The caller must end them. */
  takeBatch(first: QueuedCall, accepts: (call: QueuedCall) => boolean): QueuedCall[] {
    const calls = batchOf(first, accepts);
    for (const call of calls) {
      this.#stopWaiting(call);
      call.state = "running";
    }
    return calls;
  }

  /** Lets a running call that was not applied wait again, in its old place among the calls of its keys. */
  requeue(call: QueuedCall): void {
    if (this.#isClosed) this.fail(call, closedError());
    else if (call.signal?.aborted) this.fail(call, abortedError(call.signal, "no"));
    else {
      this.#startWaiting(call, performance.now());
      if (call.blockedCount === 0) this.#onUnblocked(call);
    }
  }

  /** Fails the task's call and returns true, if that call has not started. Visits every waiting call. */
  cancel(task: Task, error: unknown): boolean {
    const call = this.#waiting.values().find((one) => one.task === task);
    if (call !== undefined) this.fail(call, error);
    return call !== undefined;
  }

  /** Delays the later writes of the keys until `release`, or until a waiting call nears its timeout. */
  hold(names: Iterable<string>): QueuedCall {
    return this.#holds.add(names, this.#sequence++, this.#newDeadline({}));
  }

  release(hold: QueuedCall): void {
    this.#holds.release(hold);
  }

  succeed(call: QueuedCall, result: unknown): void {
    if (call.hasRunningBytes) this.#functionServedAt = this.#now();
    this.#end(call, this.#now);
    call.resolve(result);
  }

  /** With `isKeyLocked`, the failure does not restart the timeouts of the calls behind this one. */
  fail(call: QueuedCall, error: unknown, isKeyLocked = false): void {
    const wasServed = call.state === "running" && (!isClusterError(error) || showsProgress(error));
    if (call.hasRunningBytes && wasServed) this.#functionServedAt = this.#now();
    this.#end(call, wasServed && !isKeyLocked ? this.#now : () => call.deadline.startedAt);
    call.reject(error);
  }

  /** Runs the function of a `modify` or `update`. Its time does not count towards the timeout. */
  runFunction<T>(call: QueuedCall, bucket: string, run: () => T | Promise<T>): Promise<T> {
    const rule = { kind: "update", queue: this, bucket } as const;
    const runUntilAborted = () => untilAborted(run(), call.signal, "no");
    return this.runUntimed(call, () => runFunctionOf(call, rule, this.#now(), runUntilAborted));
  }

  /** Runs a caller's function. Of its time, only `countedMs` counts towards the call's timeout. */
  async runUntimed<T>(
    call: QueuedCall,
    run: () => T | Promise<T>,
    countedMs?: () => number,
  ): Promise<T> {
    const { clock } = this.#dispatcher;
    const remainingMs = call.deadline.remainingMs();
    // A function that never returns must not keep the process alive.
    clock.release();
    try {
      return await run();
    } finally {
      const now = performance.now();
      clock.retain(now);
      call.deadline.setRemaining(now, remainingMs - (countedMs?.() ?? 0));
    }
  }

  /** Resolves after `ms`, or when the call is aborted. With `yields`, also once another call waits for it. */
  sleep(call: QueuedCall, ms: number, yields = false): Promise<void> {
    const { signal } = call;
    if (signal?.aborted) return Promise.resolve();
    return new Promise((resolve) => {
      const wake = (): void => {
        clearTimeout(timer);
        this.#wakeUps.delete(call);
        if (signal !== undefined) this.#sleepAborts.delete(signal, wake);
        resolve();
      };
      const timer = setTimeout(wake, Math.max(0, ms));
      if (signal !== undefined) this.#sleepAborts.add(signal, wake);
      if (yields) this.#wakeUps.set(call, wake);
    });
  }

  /**
   * Waits for the writes of the matching keys that were called before `call`, or else before now.
   * Inside a function, waits only for the writes of that function.
   */
  waitForWrites(
    matches: (name: string) => boolean,
    limits: CallLimits,
    call?: QueuedCall,
  ): Promise<void> {
    const sequence = call?.sequence ?? this.#sequence;
    const nested = enclosingCall()?.runningFunction?.calls;
    // Functions that list each other's keys would otherwise run one at a time, or deadlock.
    const queues = nested
      ? [...nested]
          .filter((one) => one.sequence < sequence)
          .flatMap(queuesWrittenBy)
          .filter(({ name }) => matches(name))
      : this.#order.writtenBefore(sequence, matches);
    // A later append may be waiting for the `clear` that is `call`.
    const place = nested ? undefined : sequence;
    if (queues.length === 0) return Promise.resolve();
    const deadline = call?.deadline ?? this.#newDeadline(limits);
    return this.#waitForQueues(queues, sequence, { limits, deadline, place });
  }

  async #waitForQueues(
    queues: KeyQueue[],
    sequence: number,
    fields: Pick<CallSpec, "limits" | "deadline" | "place">,
  ): Promise<void> {
    const spec = {
      access: "read",
      lane: keylessLane,
      bytes: 0,
      isInBatch: true,
      ...fields,
    } as const;
    // A burst of listings behind a burst of writes would otherwise take the product of their numbers.
    using _hold = this.memoryOf(keylessLane).count(queues.length * pointerBytes);
    // Once the newest write has ended, most others have too, and need no call.
    for (const queue of queues.reverse())
      if (hasWriteBefore(queue, sequence)) await this.run({ ...spec, keys: queue.name }, noTask);
  }

  /** Resolves once all calls made so far have ended. */
  waitForCalls(): Promise<void> {
    const sequence = this.#sequence;
    let count = this.#pendingCount;
    return new Promise((resolve) => {
      const onEnd = (call: QueuedCall): void => {
        if (call.sequence >= sequence || --count > 0) return;
        this.#endListeners.delete(onEnd);
        resolve();
      };
      if (count === 0) resolve();
      else this.#endListeners.add(onEnd);
    });
  }

  close(): void {
    this.#isClosed = true;
    const error = closedError();
    for (const call of this.#waiting) this.fail(call, error);
  }

  #admit(call: QueuedCall, { bytes, functionBytes, isDeferred }: CallSpec, now: number): void {
    const { lane, deadline, isInBatch } = call;
    const { ready, memory } = this.#lanes[lane]!;
    const isBlocked = call.blockedCount > 0;
    // Waiting updates of one key share requests, so they do not count against `requestsMax`.
    call.isCounted = !isInBatch && !(isBlocked && call.access === "update");
    const refusal = isInBatch ? undefined : this.checkRoom(lane, call.isCounted);
    const hasRoom = isInBatch ? this.#hasRoom(lane) : !this.#dispatcher.isSaturated(lane);
    if (refusal !== undefined) {
      this.fail(call, refusal);
      return;
    }
    call.bytes = callOverheadBytes + bytes + (functionBytes?.waiting ?? 0);
    call.pool = functionBytes && currentPool(this.#pools, functionBytes);
    memory.add(call.bytes);
    const mayStart = !isBlocked && !isDeferred && ready.size === 0 && hasRoom;
    if (mayStart && this.#tryReserve(call)) this.#start(call);
    else {
      if (!call.task.isInternal) call.context = new AsyncResource("EverwriteCall");
      deadline.hasWaited = true;
      this.#startWaiting(call, now);
      if (isBlocked) {
        this.#wakeUps.get(call.entry?.queue.first?.call)?.();
        this.#passFunctions(call, now);
        if (call.parent !== undefined) this.#unthrottleAheadOf(call);
      } else this.#makeReady(call, call.parent !== undefined);
    }
  }

  #hasRoom(lane: number): boolean {
    const dispatcher = this.#dispatcher;
    if (this.#lanes[lane]!.executedCount >= executedKeysMax) return false;
    return (
      !dispatcher.isSaturated(lane) &&
      2 * (dispatcher.pendingCount + this.#executedCount) < this.#callsMax
    );
  }

  #onUnblocked(call: QueuedCall): void {
    if (this.#hasTime(call, performance.now())) this.#makeReady(call, true);
    // The call has used up its timeout behind a stuck call of its key. It must fail now, because the
    // replies for other keys would restart the timeout of a ready call.
    else queueMicrotask(() => this.fail(call, this.#timeoutError(call)));
  }

  #hasTime({ access, lane, deadline }: QueuedCall, now: number): boolean {
    if (access === "read") return deadline.remainingMs(now) > 0;
    return this.#dispatcher.progress[lane]!.hasTimeFor(deadline, now);
  }

  #makeReady(call: QueuedCall, isFollowUp: boolean): void {
    if (!this.#tryReserve(call)) {
      call.state = "throttled";
      call.pool!.throttled.add(call, isFollowUp);
      return;
    }
    call.state = "ready";
    this.#lanes[call.lane]!.ready.add(call, isFollowUp);
    this.#scheduleStart();
  }

  /** Returns false if the call must be throttled. A call that a running function may await never is. */
  #tryReserve(call: QueuedCall): boolean {
    if (call.pool === undefined || call.hasRunningBytes) return true;
    const mayBeAwaited = call.parent !== undefined || call.entry?.queue.hasNestedCall === true;
    if (!mayBeAwaited && !call.pool.hasRoom) return false;
    call.hasRunningBytes = true;
    call.pool.add(1);
    return true;
  }

  #unthrottle(call: QueuedCall): void {
    this.#restartTimeout(call);
    call.pool!.throttled.delete(call);
    this.#makeReady(call, true);
  }

  #unthrottleAheadOf({ entry: first }: QueuedCall): void {
    for (let entry = first; entry !== undefined; entry = entry.sibling) {
      const { call } = entry.queue.first!;
      if (call.state === "throttled") this.#unthrottle(call);
    }
  }

  /**
   * Calls start at the end of the turn, so that those of many replies share a frame. The callers of a
   * batch that has just ended can then join the next, which saves every second round trip on a hot key.
   */
  #scheduleStart(): void {
    if (this.#isStartScheduled || this.#waiting.size === 0) return;
    this.#isStartScheduled = true;
    setImmediate(() => {
      this.#releasedCount = 0;
      this.#startReady(performance.now());
      this.#isStartScheduled = false;
      if (this.#releasedCount >= executedKeysMax) this.#scheduleStart();
    });
  }

  #startReady(now: number): void {
    for (let lane = this.#nextLane, idle = 0; idle < laneCount; lane = (lane + 1) % laneCount) {
      if (this.#releasedCount >= executedKeysMax) return;
      const call = this.#hasRoom(lane) ? this.#lanes[lane]!.ready.next() : undefined;
      idle = call === undefined ? idle + 1 : 0;
      if (call === undefined) continue;
      this.#nextLane = (lane + 1) % laneCount;
      call.deadline.restart(this.#dispatcher.progress[lane]!.servedAt);
      if (this.#hasTime(call, now)) {
        this.#stopWaiting(call);
        this.#start(call);
      } else this.fail(call, this.#timeoutError(call));
    }
  }

  #start(call: QueuedCall): void {
    call.state = "running";
    try {
      const { task, context } = call;
      const running = context ? context.runInAsyncScope(task.run, task, call) : task.run(call);
      running?.then(
        (result) => this.succeed(call, result),
        (error) => this.fail(call, error),
      );
    } catch (error) {
      this.fail(call, error);
    }
  }

  #startWaiting(call: QueuedCall, now: number): void {
    call.state = "blocked";
    this.#waiting.add(call);
    if (call.isCounted) this.#countedCalls += 1;
    if (call.signal !== undefined) this.#aborts.add(call.signal, call);
    this.#scheduleCheck(call, now);
  }

  #stopWaiting(call: QueuedCall): void {
    if (call.state === "running" || !this.#waiting.delete(call)) return;
    if (call.signal !== undefined) this.#aborts.delete(call.signal, call);
    if (call.state === "ready") this.#lanes[call.lane]!.ready.delete(call);
    else if (call.state === "throttled") call.pool!.throttled.delete(call);
    if (call.isCounted) this.#countedCalls -= 1;
  }

  #end(call: QueuedCall, progressAt: () => number): void {
    if (call.state === "ended") return;
    this.#stopWaiting(call);
    call.state = "ended";
    if (call.parent !== undefined && call.deadline.hasWaited) reportProgressToFunctions(call);
    call.parent?.runningFunction?.calls.delete(call);
    call.parent = undefined;
    this.memoryOf(call.lane).add(-call.bytes);
    if (call.hasRunningBytes) {
      call.pool!.add(-1);
      for (const pool of this.#pools)
        while (pool.throttled.size > 0 && pool.hasRoom) this.#unthrottle(pool.throttled.next()!);
    }
    this.#order.delete(call, progressAt);
    this.#pendingCount -= 1;
    this.#dispatcher.clock.release();
    if (this.#endListeners.size > 0) for (const listener of this.#endListeners) listener(call);
  }

  #scheduleCheck({ deadline }: QueuedCall, now: number): void {
    const untilPassMs = msUntilPass(deadline, now);
    const at = now + (untilPassMs > 0 ? untilPassMs : deadline.remainingMs(now));
    this.#nextCheckAt = Math.min(this.#nextCheckAt, at);
  }

  #onTick(now: number): void {
    this.#lastRefusal = undefined;
    if (now < this.#nextCheckAt) return;
    if (now < this.#lastCheckAt + this.#waiting.size / checkedCallsPerMs) return;
    this.#lastCheckAt = now;
    this.#nextCheckAt = Number.POSITIVE_INFINITY;
    // Running calls that time out in this tick fail first, so that `Promise.all` reports the cause.
    setImmediate(() => this.#checkTimeouts(now));
  }

  #checkTimeouts(now: number): void {
    const nested = [...this.#waiting].filter(({ parent }) => parent !== undefined);
    if (nested.length > 0) {
      // Update all timeouts before any is checked. A nested call is newer than the calls that wait for
      // its function, so a single pass would report its progress too late.
      for (const call of this.#waiting) this.#restartTimeout(call);
      passProgressAlongChains(nested);
    }
    const visited = new Set<QueuedCall>();
    for (const call of this.#waiting) {
      this.#restartTimeout(call);
      if (call.state !== "ready") this.#passFunctions(call, now);
      if (call.state === "blocked" && msUntilPass(call.deadline, now) <= 0)
        this.#holds.releaseAheadOf(call, visited);
      if (call.deadline.remainingMs(now) > 0) this.#scheduleCheck(call, now);
      else this.fail(call, this.#timeoutError(call));
    }
  }

  #restartTimeout(call: QueuedCall): void {
    if (call.state === "ready") call.deadline.restart(this.progressOf(call.lane).servedAt);
    else if (call.state === "throttled") {
      // The running functions may be waiting in any lane.
      call.deadline.restart(this.#functionServedAt);
      for (const { servedAt } of this.#dispatcher.progress) call.deadline.restart(servedAt);
    }
    // The calls ahead were checked first, so progress passes along the whole queue.
    for (let entry = call.entry; entry !== undefined; entry = entry.sibling)
      if (!entry.isGranted) call.deadline.restart(lastProgressOf(entry.previous!.call));
    reportProgressToFunctions(call);
  }

  /**
   * Lets a read run ahead of a `modify` or `update` function that has blocked it for too long. The
   * function may be awaiting that read, for example through a shared promise, which is a deadlock.
   * A blocked write times out instead: if it ran first, the function's result would overwrite it.
   */
  #passFunctions(call: QueuedCall, now: number): void {
    if (call.access !== "read") return;
    const { isHard, timeoutMs } = call.deadline;
    const time = this.#dispatcher.clock.timeAt(now);
    for (let entry = call.entry; entry !== undefined; entry = entry.sibling) {
      const holder = entry.isGranted ? undefined : functionAhead(entry);
      if (holder === undefined) continue;
      const dueAt =
        holder.call.runningFunction!.progressAt + (isHard ? passFraction : 1) * timeoutMs;
      if (time < dueAt) this.#nextCheckAt = Math.min(this.#nextCheckAt, now + dueAt - time);
      else {
        this.#order.pass(entry, holder, time);
        warnAboutSlowFunction();
      }
    }
  }

  #timeoutError({ state, deadline }: QueuedCall): ClusterError {
    const { code, message } = this.#dispatcher.describeWait(deadline);
    if (state === "ready" || code !== "OVERLOADED") return this.#refusal(code, message);
    if (state === "throttled") {
      const problem = `the call could not start within ${deadline.timeoutMs} ms, because the running transaction and update functions fill an eighth of the heap`;
      return this.#refusal(
        code,
        `${problem}; keep such functions short, or raise --max-old-space-size`,
      );
    }
    const problem = `earlier calls of this key left too little of the ${deadline.timeoutMs} ms timeout`;
    return this.#refusal(code, `${problem}; see their errors, or raise timeoutMs`);
  }

  #refusal(code: ClusterError["code"], message: string): ClusterError {
    if (this.#lastRefusal?.message !== message)
      this.#lastRefusal = new ClusterError(code, message, { applied: "no" });
    return this.#lastRefusal;
  }
}

const noTask: Task<void> = { run: () => Promise.resolve() };

function ignore(): void {}

function msUntilPass(deadline: Deadline, now: number): number {
  return deadline.remainingMs(now) - (1 - passFraction) * deadline.timeoutMs;
}

function isExemptNestedCall(): boolean {
  const calls = enclosingCall()?.runningFunction?.calls;
  return calls !== undefined && calls.size < exemptNestedCallsMax;
}

function closedError(): ClusterError {
  return new ClusterError("CLOSED", "the client was closed");
}
