/**
 * Tracks the requests that this node coordinates, runs their timers and sheds load. Any node
 * coordinates reads. A write is forwarded unless this node is an owner with a complete replica and
 * space for it. Gets and puts start at the end of the event-loop turn, in batches. Updates, and all
 * requests for consistent keys, go to one owner.
 */

import { type Failed, failed } from "../../model/base/failure.ts";
import { HedgeBudget } from "../../model/base/hedge-budget.ts";
import type { CallerId, Millis, NodeId, RequestId } from "../../model/base/ids.ts";
import type { Key } from "../../model/base/key.ts";
import { rowPositionOf } from "../../model/base/key.ts";
import { deadlineMsMin } from "../../model/base/limits.ts";
import { NumberTable } from "../../model/base/number-table.ts";
import { bucketPending } from "../../model/ring/bucket-changes.ts";
import { consistentBucketsOf } from "../../model/ring/consistent-buckets.ts";
import type { Consistency } from "../../model/ring/ring-state.ts";
import { isStepOrRead } from "../../model/updates/transaction-step.ts";
import { asRepeated } from "../../model/versions/operations.ts";
import {
  type Command,
  type CommandOf,
  isKeyCommand,
  type OwnerCommand,
  type PutCommand,
  type Result,
  type ResultCallback,
  shiftSendTime,
} from "../../protocol/commands.ts";
import type { ReplicaMessage } from "../../protocol/messages.ts";
import { unknownCaller } from "../base/caller-counts.ts";
import { ContendedKeys } from "../owner/contended-keys.ts";
import { OrdinaryUpdates } from "../owner/ordinary-updates.ts";
import { type OwnerRoute, PendingOwnerRequest } from "../owner/owner-request.ts";
import { Reservations } from "../owner/reservations.ts";
import { checkOrdinaryUpdate, toConsistentCommand } from "../owner/to-owner-command.ts";
import { PendingRange } from "../pages/range.ts";
import { mayCountAtReplicas, PendingRangeCount } from "../pages/range-count.ts";
import { PendingScan } from "../pages/scan.ts";
import { PendingViewPage, readsView } from "../pages/view-page.ts";
import { PendingForward } from "../quorum/forward.ts";
import { ForwardReceiver, type Origin } from "../quorum/forward-receiver.ts";
import { PendingGet } from "../quorum/get.ts";
import { coordinateLatePut } from "../quorum/late-put.ts";
import type { Write } from "../quorum/pending-write.ts";
import { PendingPut } from "../quorum/put.ts";
import { PendingRelay } from "../quorum/relay.ts";
import { PendingRowRead } from "../quorum/row-read.ts";
import { coordinateContendedSet, coordinateSet, type SetDeps, toUpdate } from "../quorum/set.ts";
import { Forwarder } from "../requests/forwarder.ts";
import type { KeyTask } from "../requests/key-queues.ts";
import { LateCheck, mayBeLate } from "../requests/late-writes.ts";
import { type BatchedCommand, type CommandGroup, PendingBatch } from "../requests/pending-batch.ts";
import {
  type CoordinatorDeps,
  forwardTimeoutOf,
  lacksReplica,
  type PendingRequest,
  quorumDefaults,
  type RequestDeps,
  requestDefaultsOf,
} from "../requests/pending-request.ts";
import { ReplicaBacklogs } from "../requests/replica-backlogs.ts";
import { ReplicaGroups } from "../requests/replica-groups.ts";
import {
  type CoordinatedCommand,
  type QuorumCommand,
  validateCommand,
} from "../requests/validate.ts";
import type { WaitSample } from "../requests/waits.ts";
import { WatchRequests, type WatchRequestsDeps } from "../watch/watch-requests.ts";
import { admissionOf, commandWaiter, taskWaiter } from "./admission.ts";
import { type GetOrPut, groupCommands } from "./command-groups.ts";
import { type Admission, LoadShedder } from "./load-shedding.ts";
import { withoutOldCursor } from "./old-row-keys.ts";
import { TimerWheel } from "./timer-wheel.ts";

/** Number of request start times to keep. They are used to measure the latency of late replies. */
const startTimeHistorySize = 4_096;
/** After a longer turn or a pause, a put starts before the next event, which may be a later write. */
const queuedMsMax = 10;

interface ReplicaReply {
  readonly from: NodeId;
  /** The replica's epoch when it sent the reply. */
  readonly epoch: number;
  readonly message: ReplicaMessage;
}

export class Coordinator {
  readonly forwarder: Forwarder;
  readonly watches: WatchRequests;
  readonly reservations = new Reservations();
  readonly #deps: RequestDeps;
  readonly #pendingRequests = new NumberTable<PendingRequest>();
  /** Snapshot of the pending request IDs, oldest first. `#oldestAnswered` scans it. */
  #pendingIdSnapshot: readonly RequestId[] = [];
  #snapshotCursor = 0;
  /** Holds IDs, not requests, so that a finished request can be freed before its timer fires. */
  readonly #timers = new TimerWheel<RequestId>();
  readonly #startTimes = new Float64Array(startTimeHistorySize);
  readonly #contendedKeys: ContendedKeys;
  readonly #ordinaryQueues = { submit: (task: KeyTask) => this.#submit(task, false) };
  readonly #consistentQueues = { submit: (task: KeyTask) => this.#submit(task, true) };
  readonly #forwardReceiver: ForwardReceiver;
  readonly #ordinaryUpdates: OrdinaryUpdates;
  /** Reads have their own limits, so that writes that wait for a disk do not delay them. */
  readonly #readShedder: LoadShedder;
  readonly #writeShedder: LoadShedder;
  /** Replies from replicas that have a newer ring, held until the coordinator has that ring. */
  #deferredReplies: ReplicaReply[] = [];
  /** The gets and puts that the next `flush` starts. */
  #queued: BatchedCommand<GetOrPut>[] = [];
  /** The listing for which each running `RequestTable.read` reads its key. */
  readonly #parentsOfReads = new Map<Key, Command>();
  #unansweredCount = 0;
  #isDraining = false;
  #lastRequestId: RequestId;
  #now: Millis = 0;
  readonly #onTimer = (id: RequestId): void => this.#fireTimer(id);
  readonly #lateCheck = (): LateCheck => new LateCheck(this.#deps, this.#now);
  readonly #setDeps: SetDeps = {
    lateCheck: this.#lateCheck,
    now: () => this.#now,
    wallTime: () => this.#deps.wallTime(this.#now),
    readCoversDelay: ({ key, readFirst }) => {
      const { r, resolver } = requestDefaultsOf(this.#deps, key.bucket);
      return resolver !== "lww" && (readFirst?.r ?? r) >= Math.max(r, 2);
    },
    run: (command, answer, caller) =>
      this.#routeRequest(this.#now, command, answer, localOrigin(caller)),
    runAtOwner: (command, answer, caller) =>
      this.#routeToOwner(this.#now, command, undefined, answer, localOrigin(caller)),
  };

  constructor(deps: CoordinatorDeps & WatchRequestsDeps) {
    const tuning = deps.tuning ?? quorumDefaults;
    // Start at a random ID, so that a reply from before a restart cannot match a new request.
    this.#lastRequestId = deps.random.below(2 ** 30);
    const forwarder = new Forwarder({ nextRequestId: () => ++this.#lastRequestId, ...deps });
    this.forwarder = forwarder;
    this.#deps = {
      forwarder,
      hedgeBudget: new HedgeBudget(tuning.hedgeOneIn),
      ...deps,
      tuning,
      replicaGroups: new ReplicaGroups(deps.peers),
      backlogs: new ReplicaBacklogs(tuning, deps.peers),
      table: {
        onAnswered: (request) => this.#onAnswered(request),
        remove: ({ id, size }) => {
          for (let i = 0; i < size; i++) this.#pendingRequests.take(id + i);
        },
        start: (now, create) => this.#startBackgroundRequest(now, create),
        addPart: (part) => {
          this.#deps.table.remove(part);
          for (let i = 0; i < part.size; i++) this.#pendingRequests.add(part.id + i, part);
          this.#timers.add(part.id, this.#now);
        },
        coordinate: (now, command, answer) =>
          command.kind === "put"
            ? this.#coordinateUnlessFull(now, command, answer)
            : this.#coordinate(now, command, answer),
        read: (now, command, answer, parent) => {
          const onResult: ResultCallback = (result) => {
            this.#parentsOfReads.delete(command.key);
            answer(result);
          };
          this.#parentsOfReads.set(command.key, parent);
          this.#route(now, command, onResult, localOrigin(undefined));
        },
      },
    };
    const shedderFor = (needs: "disk" | "memory"): LoadShedder =>
      new LoadShedder({
        requestsMax: tuning.requestsMax,
        baseLatencyMs: () => deps.load.baseLatencyMs(needs),
        commitMs: () => deps.load.commitMs,
        hasSlowSyncs: () => needs === "disk" && deps.load.hasSlowSyncs,
        ...deps,
      });
    this.#readShedder = shedderFor("memory");
    this.#writeShedder = shedderFor("disk");
    this.watches = new WatchRequests(deps, forwarder);
    this.#contendedKeys = new ContendedKeys(deps);
    this.#ordinaryUpdates = new OrdinaryUpdates({
      now: () => this.#now,
      run: (command, answer) => this.#run(this.#now, command, answer),
      ...deps,
    });
    this.#forwardReceiver = new ForwardReceiver(this.#deps, (now, command, answer, origin) => {
      const refusal = this.#isDraining
        ? failed("NOT_READY", `node ${deps.self} is shutting down; retry`)
        : deps.checkForward?.(command);
      if (refusal !== undefined) answer(refusal);
      else if (command.kind === "atomic")
        deps.onForwardedTransaction(command, answer, origin.caller);
      else this.#admitRequest(now, command, answer, origin);
    });
  }

  /** Runs a client command. Calls `answer` exactly once, possibly synchronously. */
  request(
    now: Millis,
    command: CoordinatedCommand,
    answer: ResultCallback,
    caller?: CallerId,
  ): void {
    this.#admitRequest(now, shiftSendTime(command, now, now), answer, localOrigin(caller));
  }

  /** Starts the queued gets and puts. */
  flush(now: Millis): void {
    this.#advanceTimers(now);
    this.#readShedder.startWaiting(now);
    this.#writeShedder.startWaiting(now);
    while (this.#queued.length > 0) {
      const queued = this.#queued;
      this.#queued = [];
      for (const group of groupCommands(this.#deps, queued)) {
        const id = this.#lastRequestId + 1;
        this.#lastRequestId += group.commands.length;
        // A group has commands of one kind.
        const batch =
          group.commands[0]!.command.kind === "get"
            ? new PendingGet(this.#deps, id, group as CommandGroup<CommandOf<"get">>)
            : new PendingPut(this.#deps, id, group as CommandGroup<PutCommand>);
        this.#unansweredCount -= batch.size;
        this.#startRequest(now, batch);
      }
    }
  }

  /** Call before each event. */
  flushIfOverdue(now: Millis): void {
    if (this.#queued.length > 0 && now - this.#queued[0]!.admittedAt > queuedMsMax) this.flush(now);
  }

  /**
   * Handles the replies of one message, from a replica at `epoch`. Returns false if some were
   * deferred, in which case the node must fetch the replica's ring.
   */
  receiveReplies(
    now: Millis,
    from: NodeId,
    replies: readonly ReplicaMessage[],
    epoch: number,
  ): boolean {
    this.#advanceTimers(now);
    const isNewer = epoch > this.#deps.ring().state.epoch;
    const deferredCount = this.#deferredReplies.length;
    for (let at = 0; at < replies.length;) {
      const message = replies[at]!;
      const pending = this.#pendingRequests.get(message.request);
      const isWhole =
        pending instanceof PendingBatch && !isNewer && isForEachKey(replies, at, pending);
      const size = isWhole ? pending.size : 1;
      if (isWhole) {
        pending.receiveAll(
          now,
          from,
          size === replies.length ? replies : replies.slice(at, at + size),
        );
      } else if (!this.#deferIfNewerEpoch({ from, epoch, message }))
        this.receive(now, from, message);
      at += size;
    }
    return this.#deferredReplies.length === deferredCount;
  }

  receive(now: Millis, from: NodeId, message: ReplicaMessage): void {
    this.#advanceTimers(now);
    if (message.kind === "forward") {
      this.#forwardReceiver.receive(now, from, message);
      return;
    }
    if (message.kind === "forward-reply") {
      this.forwarder.onReply(now, from, message);
      return;
    }
    if (message.kind === "caller-closed") {
      this.#forwardReceiver.onCallerClosed(from, message.request);
      return;
    }
    if (message.kind === "key-contended") {
      this.#contendedKeys.add(now, message.key);
      return;
    }
    if (message.kind === "write") {
      if (message.deadlineMs > 0) this.#relay(now, from, message);
      return;
    }
    const pending = this.#pendingRequests.get(message.request);
    if (pending !== undefined) pending.receive(now, from, message);
    else if (message.kind === "read-reply") this.#recordLateReply(now, from, message.request);
  }

  /**
   * Defers a reply to a strict-quorum request if the replica has a newer ring (a higher epoch), and
   * returns true if so. The partition may have moved in that ring, and quorums of its old and new
   * owners need not intersect. The replica cannot make this check: it does not know whether a
   * request is strict, and other requests must succeed even with an outdated ring. For those, only a
   * read reply without a complete replica is deferred, because it may be from a former owner.
   */
  #deferIfNewerEpoch(reply: ReplicaReply): boolean {
    if (reply.epoch <= this.#deps.ring().state.epoch) return false;
    const pending = this.#pendingRequests.get(reply.message.request);
    if (pending === undefined || pending.isAnswered) return false;
    if (!pending.isStrict && !lacksReplica(reply.message)) return false;
    this.#deferredReplies.push(reply);
    return true;
  }

  /**
   * Processes the replies that were deferred because their sender had a newer ring. A reply stays
   * deferred until this node installs that ring or the request is answered. If the ring cannot be
   * saved, a sloppy read uses the reply, which may be a fallback node's with the newest value. If it
   * may miss a move of the key, it counts as a failure instead, so that the client tries another node.
   */
  deliverDeferred(now: Millis): void {
    if (this.#deferredReplies.length === 0) return;
    const replies = this.#deferredReplies;
    this.#deferredReplies = [];
    const unsavable = this.#deps.unsavableRing?.();
    for (const reply of replies) {
      const { from, message } = reply;
      const pending = this.#pendingRequests.get(message.request);
      const isRead = pending instanceof PendingGet || pending instanceof PendingRowRead;
      const isVote = message.kind === "read-reply" || message.kind === "range-reply";
      if (unsavable !== undefined && isRead && !pending.isStrict && isVote) {
        const newer = unsavable.epoch >= reply.epoch ? unsavable : undefined;
        const mayMiss = pending.mayMissMove(from, message, newer);
        this.receive(now, from, mayMiss ? { ...message, failure: "has a newer ring" } : message);
      } else if (!this.#deferIfNewerEpoch(reply)) this.receive(now, from, message);
    }
  }

  tick(now: Millis): void {
    this.deliverDeferred(now);
    this.#advanceTimers(now);
    this.#readShedder.tick(now);
    this.#writeShedder.tick(now);
    this.#ordinaryUpdates.tick(now);
    this.reservations.tick(now);
    this.#contendedKeys.tick(now);
    this.#deps.backlogs.tick(now);
    this.forwarder.tick(now);
    this.watches.tick(now);
  }

  sampleWaits(sample: WaitSample): void {
    for (const id of this.#pendingRequests.keys()) {
      const pending = this.#pendingRequests.get(id);
      if (pending?.id === id) pending.sampleWaits?.(sample);
    }
    this.#deps.backlogs.sampleWaits(sample);
    this.forwarder.sampleWaits(sample);
    this.#readShedder.sampleWaits(sample);
    this.#writeShedder.sampleWaits(sample);
    this.reservations.sampleWaits(sample);
    this.#deps.leader.sampleWaits(sample);
    // Updates and listings wait for what their gets and puts wait for, so they come last.
    this.#ordinaryUpdates.sampleWaits(sample);
    for (const [key, parent] of this.#parentsOfReads) sample.set(parent, sample.of(key));
  }

  /** Rejects further forwarded and relayed writes, so that their senders try another owner. */
  drain(): void {
    this.#isDraining = true;
  }

  /** True if every request is answered, and every write is replicated or converted to hints. */
  get isDrained(): boolean {
    const isRead = (id: RequestId): boolean => this.#pendingRequests.get(id) instanceof PendingGet;
    return (
      this.#deps.probes.isDrained &&
      this.unansweredCount === 0 &&
      !this.#deps.backlogs.hasHeldResults &&
      this.#pendingRequests.keys().every(isRead)
    );
  }

  /** Ends the answered requests, and stores hints for replicas that have not acknowledged. */
  finishBackgroundRequests(now: Millis): void {
    for (const id of this.#pendingRequests.keys())
      this.#pendingRequests.get(id)?.finishEarly?.(now);
  }

  /** Number of client requests without a result. One that waits for its turn at an owner counts twice. */
  get unansweredCount(): number {
    return this.#unansweredCount + this.#waitingCount;
  }

  get #waitingCount(): number {
    return this.#readShedder.waitingCount + this.#writeShedder.waitingCount;
  }

  /** Number of pending requests, including those that wait for replicas after the client reply. */
  get inFlight(): number {
    return this.#pendingRequests.size + this.#queued.length + this.#waitingCount;
  }

  #admitRequest(
    now: Millis,
    command: CoordinatedCommand,
    reply: ResultCallback,
    origin: Origin,
  ): void {
    this.#advanceTimers(now);
    const { state, partitions } = this.#deps.ring();
    const answer = command.kind === "scan" ? this.#scanCallback(command, reply, origin) : reply;
    const error = validateCommand(command, { n: state.n, partitions });
    if (error !== undefined) answer(error);
    else if (command.kind === "changes") this.watches.poll(now, command, answer, origin.mayForward);
    // Shedding a step would waste the transaction's earlier steps, or leave a key locked.
    else if (command.kind === "update" && isStepOrRead(command.update)) {
      if (command.update.kind === "lock") this.#writeShedder.startWritesOf(now, command.key);
      this.#route(now, command, answer, origin);
    } else {
      const isForwardedPut = command.kind === "put" && !origin.mayForward;
      const timeoutMs = isForwardedPut
        ? forwardTimeoutOf(this.#deps, command.deadlineMs)
        : command.deadlineMs;
      const admission = admissionOf(now, command, origin.caller, timeoutMs - origin.delayMs);
      const shedder = this.#shedderOf(admission);
      const refusal = shedder.admit(now, admission);
      const release: ResultCallback = (result) => {
        shedder.release(
          Math.max(this.#now, this.#deps.loop.now),
          admission,
          result.kind !== "failed",
        );
        answer(result);
      };
      if (refusal !== undefined) answer(refusal);
      else this.#route(now, command, release, origin, admission);
    }
  }

  #scanCallback(command: CommandOf<"scan">, reply: ResultCallback, origin: Origin): ResultCallback {
    return withoutOldCursor(command, reply, (next) =>
      this.#admitRequest(Math.max(this.#now, this.#deps.loop.now), next, reply, origin),
    );
  }

  #shedderOf({ key }: Admission): LoadShedder {
    return key === undefined ? this.#readShedder : this.#writeShedder;
  }

  #route(
    now: Millis,
    command: Exclude<CoordinatedCommand, { kind: "changes" }>,
    answer: ResultCallback,
    origin: Origin,
    admission?: Admission,
  ): void {
    const consistency = isKeyCommand(command)
      ? consistentBucketsOf(this.#deps.ring().state).get(command.key.bucket)
      : undefined;
    const forOwner = ownerCommandOf(command, consistency);
    const waitsHere =
      forOwner === undefined ||
      (origin.mayForward && this.#hasOtherLocalOwner(forOwner, consistency));
    if (
      admission !== undefined &&
      waitsHere &&
      !this.#shedderOf(admission).tryStart(now, admission)
    ) {
      // The bucket's kind or the key's owner may change during the wait.
      const waiter = commandWaiter(this.#deps, now, command, answer, (later, rest) =>
        this.#route(later, rest, answer, origin, admission),
      );
      waiter.sharesBatch = forOwner !== undefined;
      this.#shedderOf(admission).enqueue(now, admission, waiter);
    } else if (forOwner !== undefined)
      this.#routeToOwner(now, forOwner, consistency, answer, origin, admission);
    else if (command.kind !== "update")
      this.#routeQuorumCommand(now, command, answer, origin, admission);
  }

  /**
   * Such a request waits before it is forwarded, because the queue of a link is neither fair nor short.
   * One for another data centre does not: its round trip would pass for a queue.
   */
  #hasOtherLocalOwner(
    { key }: OwnerCommand | PutCommand,
    consistency: Consistency | undefined,
  ): boolean {
    const { self, peers } = this.#deps;
    const ring = this.#deps.ring();
    if (consistency !== undefined && consistency.home !== ring.dcOf(self)) return false;
    return peers.firstOwnerOf(ring.partitionOf(key)) !== self;
  }

  #routeQuorumCommand(
    now: Millis,
    command: QuorumCommand,
    answer: ResultCallback,
    origin: Origin,
    admission: Admission | undefined,
  ): void {
    if (command.kind === "put" && command.readFirst !== undefined) {
      if (this.#contendedKeys.has(command.key) && !command.olderSiblings?.length)
        coordinateContendedSet(this.#setDeps, command, answer);
      else
        coordinateSet(
          this.#setDeps,
          command,
          answer,
          origin.caller,
          () => admission && this.#writeShedder.checkBeforeWrite(this.#now, admission),
        );
    } else if (command.kind === "put" && this.#contendedKeys.has(command.key))
      this.#routeContendedPut(now, command, answer, origin);
    else this.#routeRequest(now, command, answer, origin);
  }

  /** Makes a task wait for its turn before it enters its key's queue. */
  #withAdmission(queues: OwnerRoute["queues"], admission: Admission): OwnerRoute["queues"] {
    const shedder = this.#shedderOf(admission);
    return {
      checkBeforeWrite: (now) => shedder.checkBeforeWrite(now, admission),
      submit: (task) => {
        if (shedder.tryStart(this.#now, admission)) queues.submit(task);
        else {
          if (queues === this.#consistentQueues)
            this.#deps.leader.prepare(this.#now, task.command.key);
          shedder.enqueue(
            this.#now,
            admission,
            taskWaiter(this.#deps, task, () => queues.submit(task)),
          );
        }
      },
    };
  }

  /** Lets the key's first owner coordinate the put, after any reservation. */
  #routeContendedPut(
    now: Millis,
    command: PutCommand,
    answer: ResultCallback,
    origin: Origin,
  ): void {
    const { self, peers, ring } = this.#deps;
    const first = peers.firstOwnerOf(ring().partitionOf(command.key)) ?? self;
    if (origin.mayForward && first !== self)
      this.#forward(now, { ...command, fastest: first }, answer, origin.caller);
    else if (!this.reservations.affects(command)) this.#routeRequest(now, command, answer, origin);
    else {
      const finish = (_: Millis, result: Result): void => {
        request.isAnswered = true;
        answer(result);
      };
      const request = { command, deadlineAt: now + command.deadlineMs, isAnswered: false, finish };
      this.#unansweredCount += 1;
      this.reservations.submit(now, request, () => {
        this.#unansweredCount -= 1;
        const put = this.#withRemainingTime(now, command);
        this.#routeRequest(this.#now, put, (result) => finish(this.#now, result), origin);
      });
    }
  }

  /** Adds the task to its key's queue on this node, after any reservation. */
  #submit(task: KeyTask, isConsistent: boolean): void {
    const { command } = task;
    const queues = isConsistent ? this.#deps.leader : this.#ordinaryUpdates;
    if (!this.reservations.affects(command)) queues.submit(task);
    else {
      if (command.kind === "get" && !isConsistent)
        this.#contendedKeys.announce(this.#now, command.key);
      this.reservations.submit(this.#now, task, () => queues.submit(task));
    }
  }

  #routeToOwner(
    now: Millis,
    given: OwnerCommand | PutCommand,
    consistency: Consistency | undefined,
    answer: ResultCallback,
    { caller, mayForward, path }: Origin,
    admission?: Admission,
  ): void {
    const { bucket } = given.key;
    const command =
      given.kind === "update" && consistency === undefined
        ? checkOrdinaryUpdate(given, requestDefaultsOf(this.#deps, bucket).resolver)
        : toConsistentCommand(given);
    if (command.kind === "failed") answer(command);
    else if (consistency?.pending) answer(bucketPending(bucket));
    else {
      const own = consistency === undefined ? this.#ordinaryQueues : this.#consistentQueues;
      const queues = admission === undefined ? own : this.#withAdmission(own, admission);
      const route = { home: consistency?.home, isOrigin: mayForward, caller, path, queues };
      this.#startRequest(
        now,
        new PendingOwnerRequest(this.#deps, ++this.#lastRequestId, command, route, answer),
      );
    }
  }

  #routeRequest(
    now: Millis,
    command: QuorumCommand,
    answer: ResultCallback,
    { caller, mayForward }: Origin,
  ): void {
    const isWatchRead =
      (command.kind === "get" || command.kind === "range") && command.watchDc !== undefined;
    if (isWatchRead && mayForward && this.watches.forwardRead(now, command, answer)) return;
    if (!mayForward || command.kind !== "put") this.#coordinate(now, command, answer);
    else if (!this.#mayCoordinate(command)) this.#forward(now, command, answer, caller);
    else this.#coordinateUnlessFull(now, command, answer);
  }

  #coordinateUnlessFull(now: Millis, command: PutCommand, answer: ResultCallback): void {
    this.#coordinate(now, command, (result) => {
      // Other nodes may have space.
      if (isRefusedByFullDisk(result))
        this.#forward(
          this.#now,
          this.#withRemainingTime(now, command),
          answer,
          unknownCaller,
          result,
        );
      else answer(result);
    });
  }

  #withRemainingTime(startedAt: Millis, command: PutCommand): PutCommand {
    const remainingMs = Math.floor(startedAt + command.deadlineMs - this.#now);
    return { ...command, deadlineMs: Math.max(deadlineMsMin, remainingMs) };
  }

  #forward(
    now: Millis,
    command: PutCommand,
    answer: ResultCallback,
    caller: CallerId,
    ownRefusal?: Failed,
  ): void {
    const request = new PendingForward(this.#deps, ++this.#lastRequestId, command, answer);
    request.caller = caller;
    request.ownRefusal = ownRefusal;
    this.#startRequest(now, request);
  }

  #coordinate(now: Millis, given: QuorumCommand, answer: ResultCallback): void {
    const isRepeated = given.kind === "put" && given.operation.retried;
    const command = isRepeated ? { ...given, operation: asRepeated(given.operation) } : given;
    if (command.kind !== "put" || !command.sent || !mayBeLate(command.sent, now)) {
      this.#run(now, command, answer);
      return;
    }
    const { r, resolver } = requestDefaultsOf(this.#deps, command.key.bucket);
    coordinateLatePut(
      {
        isLww: resolver === "lww",
        // After a pause, the local replica alone does not have the later writes.
        r: Math.max(r, 2),
        lateCheck: this.#lateCheck,
        run: (next, onResult) => this.#run(this.#now, next, onResult),
      },
      command,
      command.sent,
      answer,
    );
  }

  #run(now: Millis, command: QuorumCommand, answer: ResultCallback): void {
    if (command.kind === "range") {
      this.#startRequest(now, this.#rangeRequestFor(command, answer));
    } else if (command.kind === "scan")
      this.#startRequest(now, new PendingScan(this.#deps, ++this.#lastRequestId, command, answer));
    else {
      this.#unansweredCount += 1;
      if (this.#queued.push({ command, answer, admittedAt: now }) === 1) this.#deps.scheduleFlush();
    }
  }

  #rangeRequestFor(command: CommandOf<"range">, answer: ResultCallback): PendingRequest {
    const [deps, id] = [this.#deps, ++this.#lastRequestId];
    if (readsView(deps, command)) return new PendingViewPage(deps, id, command, answer);
    const { bucket, range, snapshot } = command;
    const position = snapshot === undefined ? rowPositionOf(bucket, range) : undefined;
    if (position !== undefined) return new PendingRowRead(deps, id, command, answer, position);
    const Range = mayCountAtReplicas(deps, command) ? PendingRangeCount : PendingRange;
    return new Range(deps, id, command, answer);
  }

  #startRequest(now: Millis, pending: PendingRequest): void {
    if (!pending.isAnswered) this.#unansweredCount += pending.size;
    for (let id = pending.id; id < pending.id + pending.size; id++) {
      this.#pendingRequests.add(id, pending);
      this.#startTimes[id % startTimeHistorySize] = now;
    }
    const wakeAt = pending.start(now);
    if (!pending.isDone) this.#timers.add(pending.id, wakeAt);
  }

  #startBackgroundRequest(now: Millis, create: (id: RequestId) => PendingRequest): void {
    this.#startRequest(now, create(++this.#lastRequestId));
    this.#limitBackgroundRequests();
  }

  /** Relays a write from another data centre to the local owners. */
  #relay(now: Millis, from: NodeId, message: Write): void {
    if (this.#isDraining) {
      const refusal = { kind: "write-reply", outcome: "refused", failure: "NOT_READY" } as const;
      this.#deps.effects.send(from, { ...refusal, request: message.request });
      return;
    }
    this.#startBackgroundRequest(now, (id) => new PendingRelay(this.#deps, id, from, message));
  }

  /**
   * True if this node may coordinate the write: it owns the key and is not rebuilding. A rebuilding
   * owner could overlook existing siblings or fail to detect a duplicate operation. An owner with a
   * slow disk leaves the write to a healthier one.
   */
  #mayCoordinate({ key }: PutCommand): boolean {
    const ring = this.#deps.ring();
    const partition = ring.partitionOf(key);
    const { peers, load } = this.#deps;
    if (load.hasSlowDisk && peers.firstOwnerOf(partition) !== ring.self) return false;
    const isOwner = ring.owners(partition).includes(ring.self);
    return isOwner && this.#deps.replicaState.of(partition) !== "rebuilding";
  }

  backPressureWaits(node: NodeId): number {
    return this.#deps.backlogs.holdCountOf(node);
  }

  #onAnswered({ size }: PendingRequest): void {
    for (let i = 0; i < size; i++) {
      this.#unansweredCount -= 1;
      this.#limitBackgroundRequests();
    }
  }

  #limitBackgroundRequests(): void {
    const backgroundCount = this.inFlight - this.unansweredCount;
    if (backgroundCount > this.#deps.tuning.backgroundRequestsMax)
      this.#oldestAnswered()?.finishEarly?.(this.#now);
  }

  /**
   * Returns the oldest request that has answered its client but still waits for replicas. Scans a
   * snapshot of the pending IDs, because trying each ID in turn could visit millions of finished
   * requests.
   */
  #oldestAnswered(): PendingRequest | undefined {
    for (let isRefreshed = false; ; isRefreshed = true) {
      while (this.#snapshotCursor < this.#pendingIdSnapshot.length) {
        const pending = this.#pendingRequests.get(
          this.#pendingIdSnapshot[this.#snapshotCursor++] ?? 0,
        );
        if (pending?.isAnswered) return pending;
      }
      if (isRefreshed) return undefined;
      this.#pendingIdSnapshot = this.#pendingRequests.keys();
      this.#snapshotCursor = 0;
    }
  }

  #advanceTimers(now: Millis): void {
    this.#now = now;
    this.#timers.advance(now, this.#onTimer);
  }

  #fireTimer(id: RequestId): void {
    const pending = this.#pendingRequests.get(id);
    if (pending === undefined) return;
    const wakeAt = pending.onTimer(this.#now);
    if (!pending.isDone) this.#timers.add(pending.id, wakeAt);
  }

  /** Records the latency of a reply to a finished request. */
  #recordLateReply(now: Millis, from: NodeId, request: RequestId): void {
    const isRemembered =
      request > this.#lastRequestId - startTimeHistorySize && request <= this.#lastRequestId;
    const startedAt = this.#startTimes[request % startTimeHistorySize];
    if (!isRemembered || startedAt === undefined || from === this.#deps.self) return;
    this.#deps.peers.recordLatency(from, now - startedAt);
  }
}

/** Returns the command for the key's first owner, or undefined if any node may coordinate it. */
function ownerCommandOf(
  command: CoordinatedCommand,
  consistency: Consistency | undefined,
): OwnerCommand | PutCommand | undefined {
  if (command.kind === "update" || (consistency !== undefined && isKeyCommand(command)))
    return command;
  if (command.kind === "get" && command.atOwner) return command;
  if (command.kind !== "put" || command.readFirst || command.readDigest === undefined)
    return undefined;
  return toUpdate(command, command.deadlineMs, { kind: "unchanged", digest: command.readDigest });
}

function localOrigin(caller: CallerId = unknownCaller): Origin {
  return { caller, mayForward: true, path: undefined, delayMs: 0 };
}

/** Whether the replies from index `at` on are for all keys of the batch, in order. */
function isForEachKey(
  replies: readonly ReplicaMessage[],
  at: number,
  batch: PendingBatch,
): boolean {
  for (let i = 0; i < batch.size; i++) if (replies[at + i]?.request !== batch.id + i) return false;
  return true;
}

function isRefusedByFullDisk(result: Result): result is Failed {
  return result.kind === "failed" && result.code === "DISK_FULL" && result.applied === "no";
}
