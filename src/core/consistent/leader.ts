/**
 * Serves the consistent keys of the partitions that this node leads. Each key has one batch of
 * requests in progress:
 *
 * 1. Read the local record. Unless this leader wrote it in this term, also read a majority.
 * 2. Evaluate the batch (updates/evaluator.ts). If that runs in a thread, the key's queue waits.
 * 3. Write the new record to a majority. If nothing must be written, a majority must still confirm
 *    the ballot, because another leader may have written the key.
 *
 * While a transaction has locked the key, only steps that pass the lock run (lock-steps.ts). Under a read
 * lock, reads run too, in the batches that have no step to run.
 *
 * A batch with a pipelined Redis write waits between steps 2 and 3 for the rest of its group (write-groups.ts).
 *
 * A fence can interrupt step 3, as during a move. The leader then resumes the write in its next term,
 * unless another leader has changed the key meanwhile. This keeps the promise that a join or a leave
 * fails no call (docs/guarantees.md, "Availability"). Receipts alone cannot keep it: they omit a result
 * of over 4 KiB, and a write that has no ID leaves none.
 */

import { assert } from "../../../native-free-engine/base/assert.ts";
import { type Failed, failed } from "../../model/base/failure.ts";
import type { Millis, NodeId, Partition } from "../../model/base/ids.ts";
import { type Key, toMapKey } from "../../model/base/key.ts";
import { recheckIntervalMs, silentMsMax } from "../../model/base/timeouts.ts";
import { findBucket } from "../../model/ring/buckets.ts";
import {
  consistentBucketsOf,
  homeOwnersOf,
  majorityOf,
} from "../../model/ring/consistent-buckets.ts";
import { quorumsOf } from "../../model/ring/move-rule.ts";
import type { BatchUpdate, Evaluator, Steps } from "../../model/updates/evaluator.ts";
import { highestBallotIn, leaderOf, stampOf } from "../../model/versions/ballots.ts";
import { digestOf } from "../../model/versions/digest.ts";
import { lockSiblingOf } from "../../model/versions/locks.ts";
import { merge, type Sibling, type Versions } from "../../model/versions/versions.ts";
import { isReadOnly } from "../../protocol/commands.ts";
import type { StoreOutcome } from "../events.ts";
import type { NodeContext } from "../node-context.ts";
import {
  deferTasks,
  endWrite,
  handOverTasks,
  type KeyQueue,
  KeyQueues,
  type KeyTask,
  latestDeadlineOf,
  tracesOf,
} from "../requests/key-queues.ts";
import { LateCheck } from "../requests/late-writes.ts";
import type { WaitSample } from "../requests/waits.ts";
import type { Elections, Term } from "./elections.ts";
import {
  isRefusedByAll,
  isShortOfSpace,
  mayBeRefusedByAll,
  restampFailureOf,
  uncertainWriteFailureOf,
  writeFailureOf,
} from "./failed-writes.ts";
import {
  applySteps,
  isStale,
  type Lock,
  lockOf,
  passesLock,
  recordUnderReadLock,
  stepOf,
} from "./lock-steps.ts";
import type { Promises } from "./promises.ts";
import { type ReceiptLimits, Receipts } from "./receipts.ts";
import {
  applyBatch,
  type BatchOptions,
  type BatchOutcome,
  batchUpdateOf,
  evaluatorInputOf,
  isSettled,
  mayResumeWrite,
  restamp,
} from "./register.ts";
import type { RemoteCopies } from "./remote-copies.ts";
import { bucketDropped, noticeResult } from "./results.ts";
import { hasJointMajority, type Round } from "./round.ts";
import type { Rounds } from "./rounds.ts";
import { WriteGroups } from "./write-groups.ts";

export interface LeaderDeps extends NodeContext {
  readonly rounds: Rounds;
  readonly remoteCopies: RemoteCopies;
  readonly elections: Elections;
  readonly promises: Promises;
  readonly receiptLimits: ReceiptLimits;
  isComplete(partition: Partition): boolean;
  /** True if this node could not save a newer ring, as on a disk without any space. */
  isRingOutdated(): boolean;
  /** Makes this node and the peer agree on the partition's tombstone GC round. */
  onGcRoundMismatch(now: Millis, peer: NodeId, partition: Partition, round: number): void;
  /** Requests a call of `startBatches` at the end of this event-loop turn. */
  scheduleFlush(): void;
  evaluatorOf(update: BatchUpdate): Evaluator;
  /** Called repeatedly while requests wait for the lock. */
  onStaleLock(now: Millis, key: Key, lock: Lock): void;
}

interface Batch {
  readonly queue: KeyQueue;
  readonly partition: Partition;
  readonly term: Term;
  readonly home: string | undefined;
  /** An earlier write of these tasks may still take effect. */
  readonly isResumed?: true;
  /** A majority read has confirmed the ballot since the batch began. */
  isConfirmed?: true;
  tasks: KeyTask[];
}

/** A write that missed its majority. Its tasks have no result yet. */
interface InterruptedWrite {
  readonly tasks: KeyTask[];
  readonly outcome: BatchOutcome;
  readonly versions: Versions;
  readonly term: Term;
  readonly gcRound: number;
  /** The result of the tasks that changed the key, if the write cannot be resumed. */
  readonly failure: Failed;
}

type Stored = Extract<StoreOutcome, { kind: "versions" }> & {
  /** Set if reads are evaluated under this read lock. `versions` then omits it. */
  readonly readLock?: Sibling | undefined;
};

const noTargets: readonly NodeId[] = [];
const staleKeysMax = 256;

export class Leader {
  readonly #deps: LeaderDeps;
  readonly #queues = new KeyQueues();
  readonly #groups = new WriteGroups({
    enqueue: (task) => this.#enqueue(task),
    scheduleFlush: () => this.#deps.scheduleFlush(),
  });
  #ready: KeyQueue[] = [];
  /** Queues that wait for an election or a retry. */
  #parked: KeyQueue[] = [];
  /** Queues whose tasks all wait for a lock, by name. */
  readonly #blocked = new Map<string, KeyQueue>();
  #nextLockCheckAt: Millis = 0;
  /** The keys whose latest write in the term is missing from the local store. */
  readonly #staleKeys = new WeakMap<Term, Set<string>>();
  readonly #interrupted = new Map<KeyQueue, InterruptedWrite>();

  constructor(deps: LeaderDeps) {
    this.#deps = deps;
  }

  submit(task: KeyTask): void {
    if (!this.#groups.add(task)) this.#enqueue(task);
  }

  sampleWaits(sample: WaitSample): void {
    this.#queues.sampleWaits(sample);
  }

  #enqueue(task: KeyTask): void {
    const queue = this.#queues.add(task);
    if (queue !== undefined) this.#schedule(queue);
    else if (this.#blocked.size > 0) this.#onBlockedTask(task);
  }

  /** Starts the election that a request will need after its wait for admission. Elections then share syncs. */
  prepare(now: Millis, key: Key): void {
    const { self, elections, peers, promises } = this.#deps;
    const ring = this.#deps.ring();
    const partition = ring.partitionOf(key);
    if (elections.termOf(partition) !== undefined || peers.firstOwnerOf(partition) !== self) return;
    const home = consistentBucketsOf(ring.state).get(key.bucket)?.home;
    if (home === undefined || promises.saveFailure !== undefined) return;
    if (this.#refusalFor(partition, home) === undefined) elections.campaign(now, partition);
  }

  /**
   * Calls `done` with true once a majority has the local record `versions`, or with false if this node
   * cannot know that. A key has one write at a time, and one that misses its majority ends the term.
   */
  whenCommitted(key: Key, versions: Versions, done: (isCommitted: boolean) => void): void {
    const term = this.#deps.elections.termOf(this.#deps.ring().partitionOf(key));
    const write = this.#queues.find(key)?.uncommitted;
    if (term === undefined || !isSettled(versions, term.ballot)) done(false);
    else if (write && write.stamp.counter === stampOf(versions)!.counter) {
      write.waiters ??= [];
      write.waiters.push(done);
    } else done(true);
  }

  #onBlockedTask(task: KeyTask): void {
    const queue = this.#blocked.get(toMapKey(task.command.key));
    if (queue === undefined) return;
    if (mayRunUnderLock(queue, task)) this.#unblock(queue);
    else task.hasMetLock = true;
  }

  #unblock(queue: KeyQueue): void {
    this.#blocked.delete(toMapKey(queue.key));
    this.#schedule(queue);
  }

  /** Call on each tick. */
  checkWriteGroups(now: Millis): void {
    this.#groups.tick(now);
  }

  /** Call on each tick. */
  checkLocks(now: Millis): void {
    if (now < this.#nextLockCheckAt) return;
    this.#nextLockCheckAt = now + recheckIntervalMs;
    for (const queue of this.#blocked.values()) this.#unblock(queue);
  }

  /** Call on each tick and after an election. */
  retryParked(): void {
    for (const queue of this.#parked.splice(0)) this.#schedule(queue);
  }

  /** Starts a batch for each waiting key. Their local reads share one store operation. */
  startBatches(now: Millis): void {
    this.#groups.advance(now);
    const batches: Batch[] = [];
    for (const queue of this.#ready.splice(0)) {
      const batch = this.#takeBatch(now, queue);
      if (batch === undefined) continue;
      batches.push(batch);
      queue.batch = this.#interrupted.get(queue) ?? batch;
      queue.step = "replica";
    }
    if (batches.length === 0) return;
    const reads = batches.map(({ queue }) => ({ key: queue.key, targets: noTargets }));
    this.#deps.effects.store({ kind: "read-batch", reads }, (outcome, later) => {
      const unconfirmed = new Map<Term, [Batch, BatchOutcome][]>();
      batches.forEach((batch, index) => {
        const stored = outcome.kind === "read-results" ? outcome.results[index]! : outcome;
        // The stores would refuse a write under this ballot. Another data centre may use a higher one.
        if (stored.kind === "versions" && stored.watermark !== undefined)
          this.#deps.promises.raise(batch.partition, highestBallotIn(stored.watermark));
        if (stored.kind === "failed") this.#fail(later, batch, failed(stored.code, stored.message));
        else if (stored.kind !== "versions" || !this.#isLeading(batch)) this.#retry(batch);
        else if (!this.#isUpToDate(batch, stored.versions))
          this.#readMajority(later, batch, stored);
        else {
          const applied = this.#apply(later, batch, stored);
          if (applied === undefined) return;
          unconfirmed.get(batch.term)?.push([batch, applied]) ??
            unconfirmed.set(batch.term, [[batch, applied]]);
        }
      });
      for (const group of unconfirmed.values()) this.#confirm(later, group);
    });
  }

  #takeBatch(now: Millis, queue: KeyQueue): Batch | undefined {
    const { self, elections, peers } = this.#deps;
    const ring = this.#deps.ring();
    const partition = ring.partitionOf(queue.key);
    if (peers.firstOwnerOf(partition) !== self) {
      // An election waits for this node's disk, and would keep the new leader out meanwhile.
      if (this.#hasSlowDisk) this.#abandonWrite(now, queue);
      // Across a cut link, this node may learn of its successor only from a fenced round.
      handOverTasks(now, queue, elections.termOf(partition) === undefined);
    }
    if (this.#interrupted.get(queue)?.tasks.every(({ isAnswered }) => isAnswered))
      this.#interrupted.delete(queue);
    const isResuming = this.#interrupted.has(queue);
    queue.batch = this.#interrupted.get(queue);
    if (!isResuming && this.#queues.release(queue)) return undefined;
    const home = consistentBucketsOf(ring.state).get(queue.key.bucket)?.home;
    // A restamp would supersede the ordinary writes that followed the drop.
    const refusal =
      home === undefined ? bucketDropped(queue.key.bucket) : this.#refusalFor(partition, home);
    const term = elections.termOf(partition);
    const hasSteps = queue.tasks.some(isStep);
    if (refusal !== undefined) this.#fail(now, { queue, tasks: queue.tasks.splice(0) }, refusal);
    else if (term !== undefined) {
      const tasks = isResuming ? [] : this.#takeTasks(queue.tasks, hasSteps || queue.hasReadLock);
      return { queue, partition, term, home, tasks };
    } else if (this.#deps.promises.saveFailure !== undefined) this.#retrySave(queue);
    else {
      elections.campaign(now, partition);
      if (queue.step !== "election")
        for (const { trace } of queue.tasks) trace?.add(now, self, "waits for an election");
      queue.step = "election";
      // After a timeout here, a forwarding node would try the next owner, which would campaign too.
      for (const task of queue.tasks) task.refuseIfOutOfTime?.(now);
      this.#parked.push(queue);
    }
    return undefined;
  }

  get #hasSlowDisk(): boolean {
    return this.#deps.load.hasSlowDisk;
  }

  /**
   * A batch has one evaluator. On full disks it ends with a delete, because only a tombstone may use
   * the reserved space. With steps or a read lock, the record decides which tasks run, so the batch takes all.
   */
  #takeTasks(tasks: KeyTask[], takesAll: boolean): KeyTask[] {
    if (takesAll) return tasks.splice(0);
    const evaluator = this.#evaluatorOf(tasks[0]);
    const end = tasks.findIndex(
      (task, i) =>
        isStep(task) ||
        this.#evaluatorOf(task) !== evaluator ||
        (i > 0 && isDelete(tasks[i - 1]!) && this.#hasFullOwner(task.command.key)),
    );
    return tasks.splice(0, end === -1 ? tasks.length : end);
  }

  #hasFullOwner(key: Key): boolean {
    const ring = this.#deps.ring();
    return ring.replicas(ring.partitionOf(key)).some((node) => !this.#deps.peers.hasSpace(node));
  }

  #evaluatorOf(task: KeyTask | undefined): Evaluator {
    return this.#deps.evaluatorOf(task && batchUpdateOf(task.command));
  }

  /** A node that cannot save a promise cannot win an election, and would only depose the leader. */
  #retrySave(queue: KeyQueue): void {
    const { promises } = this.#deps;
    promises.save((now) => {
      const failure = promises.saveFailure;
      if (failure === undefined) this.#schedule(queue);
      else this.#fail(now, { queue, tasks: queue.tasks.splice(0) }, failure);
    });
  }

  #refusalFor(partition: Partition, home: string): Failed | undefined {
    const { self, peers, isComplete } = this.#deps;
    const ring = this.#deps.ring();
    if (!ring.owners(partition).includes(self) || !isComplete(partition))
      return failed("NOT_READY", `node ${self} has no complete replica of the key; retry`);
    // The other owners' replies would come from a newer epoch, and not count.
    if (this.#deps.isRingOutdated() && ring.localOwners(partition).length > 1)
      return failed("NOT_READY", `node ${self} cannot save the latest ring; check its disk`);
    if (!homeOwnersOf(ring, partition, home).includes(self))
      return failed("NOT_READY", `another data centre than node ${self}'s serves the key; retry`);
    const isLive = (node: NodeId): boolean => peers.isUp(node);
    const { owners, pending } = quorumsOf(ring, partition);
    if (hasJointMajority({ owners, pending }, isLive)) return undefined;
    const downOf = (nodes: readonly NodeId[]): string =>
      nodes.flatMap((node) => (isLive(node) ? [] : `node ${node}`)).join(", ");
    const problem = "a consistent bucket needs a majority of the key's";
    const message = hasJointMajority({ owners, pending: [] }, isLive)
      ? `${problem} pending owners during a move (down: ${downOf(pending.flat())}); start them, or cancel the move with "kvctl abort"`
      : `${problem} owners (down: ${downOf(owners)})`;
    return failed("QUORUM_UNAVAILABLE", message);
  }

  #isLeading({ partition, term }: Batch): boolean {
    return this.#deps.elections.termOf(partition) === term && this.#deps.isComplete(partition);
  }

  /**
   * Replies count only if they are from the local GC round. An owner in another round may lack a
   * tombstone or an expired value that this one still has, or the reverse.
   */
  #readMajority(now: Millis, batch: Batch, local: Stored): void {
    const { rounds, ring, self, onGcRoundMismatch } = this.#deps;
    const { partition, term, queue } = batch;
    const digest = digestOf(local.versions);
    const { contactVersion } = this.#deps.peers;
    let isBehind = false;
    queue.step = rounds.start(now, {
      request: {
        kind: "read",
        id: rounds.nextId(),
        partition,
        ballot: term.ballot,
        key: queue.key,
        digest,
      },
      deadlineAt: latestDeadlineOf(this.#interrupted.get(queue)?.tasks ?? batch.tasks),
      asksMajorityFirst: true,
      traces: tracesOf(this.#interrupted.get(queue)?.tasks ?? batch.tasks),
      isDone: (at, round) => {
        for (const vote of round.votes) {
          const { node, reply } = vote;
          if (reply?.status !== "ok" || !reply.isComplete || reply.round === local.round) continue;
          if (node !== self) onGcRoundMismatch(at, node, partition, reply.round);
          isBehind ||= reply.round > local.round;
          vote.reply = { ...reply, status: "not-ready" };
        }
        return isBehind || round.hasMajority(ring());
      },
      onEnd: (at, round, isMet) => {
        if (round.isFenced) term.isEnded = true;
        if (!isMet || isBehind || !this.#isLeading(batch)) return this.#retry(batch);
        term.confirmedIn = contactVersion;
        batch.isConfirmed = true;
        let { versions } = local;
        for (const { reply } of round.votes)
          if (reply?.status === "ok" && reply.isComplete && reply.versions)
            versions = merge(versions, reply.versions);
        const applied = this.#apply(at, batch, { ...local, versions });
        if (applied !== undefined) this.#succeed(at, batch, applied);
      },
    });
  }

  /** Applies the batch. Returns its outcome if it is ready and needs no write. */
  #apply(now: Millis, batch: Batch, stored: Stored): BatchOutcome | undefined {
    const { self, wallTime } = this.#deps;
    const { versions } = stored;
    const ring = this.#deps.ring();
    // A merge would discard this term's writes. A record can outlast every promise of its ballot
    // while the cluster has no consistent bucket, because rebuilds are then not fenced.
    const stamp = stampOf(versions);
    if (stamp !== undefined && stamp.actor > batch.term.ballot) {
      this.#deps.promises.raise(batch.partition, stamp.actor);
      this.#retry(batch);
      return undefined;
    }
    // A batch with steps or under a read lock took the tasks of every evaluator. It must be split, even if
    // its steps have timed out or the lock is gone.
    const tookAll = batch.queue.hasReadLock || batch.tasks.some(isStep);
    for (const task of batch.tasks) task.refuseIfOutOfTime?.(now);
    batch.tasks = batch.tasks.filter(({ isAnswered }) => !isAnswered);
    const bucket = findBucket(ring.state, batch.queue.key.bucket);
    const options: BatchOptions = {
      now,
      receiptLimits: this.#deps.receiptLimits,
      leader: self,
      term: batch.term,
      wallTime: wallTime(now),
      lateCheck: new LateCheck(this.#deps, now),
      bucketTtlMs: bucket?.ttlMs ?? 0,
      bucketEpoch: bucket?.consistency?.createdIn ?? 0,
      gcRound: stored.round,
      acks: majorityOf(ring.localOwners(batch.partition)),
    };
    const interrupted = this.#interrupted.get(batch.queue);
    if (interrupted !== undefined) {
      this.#resumeWrite(now, batch, stored, options, interrupted);
      return undefined;
    }
    const lock = lockOf(versions, options.bucketEpoch);
    if (lock !== undefined || tookAll) return this.#applySteps(now, batch, stored, options, lock);
    return this.#evaluate(now, batch, stored, options);
  }

  /** Runs the batch's steps, or else the reads that pass a read lock. Queues its other tasks again. */
  #applySteps(
    now: Millis,
    batch: Batch,
    stored: Stored,
    options: BatchOptions,
    lock: Lock | undefined,
  ): BatchOutcome | undefined {
    const { queue, tasks } = batch;
    const outcome = applySteps(now, stored.versions, lock, tasks, options);
    const { indices, record } = outcome;
    const waiting = tasks.filter((_, index) => !indices.includes(index));
    const isAtHead = lock === undefined && indices.length === 0;
    queue.hasReadLock = lock?.isReadLock === true;
    batch.tasks = isAtHead ? this.#takeTasks(waiting, false) : indices.map((at) => tasks[at]!);
    // Only the batch's reads pass. A read in `queue.tasks` arrived after the local read, and needs a new one.
    const passesReads = queue.hasReadLock && indices.length === 0 && waiting.some(isRead);
    if (passesReads) batch.tasks = this.#takeTasks(waiting.filter(isRead), false);
    const taken = passesReads ? new Set(batch.tasks) : undefined;
    queue.tasks = [...(taken ? waiting.filter((one) => !taken.has(one)) : waiting), ...queue.tasks];
    if (isAtHead) return this.#evaluate(now, batch, stored, options);
    for (const task of waiting) if (!queue.hasReadLock || !isRead(task)) task.hasMetLock = true;
    // Nothing reads beyond a log's head, so only a refused lock can meet the stale lock of a next entry.
    const hasMetLock =
      waiting.length > 0 ||
      tasks.some((one) => isRead(one) || stepOf(one.command)?.kind === "lock");
    if (lock !== undefined && hasMetLock && isStale(lock, options.wallTime))
      this.#deps.onStaleLock(now, queue.key, lock);
    if (passesReads) {
      const versions = recordUnderReadLock(stored.versions, options);
      const readLock = lockSiblingOf(stored.versions);
      return this.#evaluate(now, batch, { ...stored, versions, readLock }, options);
    }
    if (record !== undefined) this.#write(now, batch, outcome, record, stored.round);
    else if (indices.length > 0) return outcome;
    else if (queue.tasks.some((task) => mayRunUnderLock(queue, task))) this.#schedule(queue);
    else this.#blocked.set(toMapKey(queue.key), queue);
    return undefined;
  }

  #evaluate(
    now: Millis,
    batch: Batch,
    stored: Stored,
    options: BatchOptions,
  ): BatchOutcome | undefined {
    const commands = batch.tasks.map(({ command }) => command);
    const receipts = new Receipts(stored.versions, options);
    const input = evaluatorInputOf(batch.queue.key, stored.versions, receipts, commands, options);
    const commit = (at: Millis, steps: Steps): BatchOutcome | undefined => {
      const resume = (later: Millis): void => {
        if (!this.#isLeading(batch)) {
          this.#retry(batch);
          return;
        }
        batch.tasks = batch.tasks.filter(({ isAnswered }) => !isAnswered);
        // The same options give the same verdicts, so no member of a started group is refused as late.
        const outcome =
          batch.tasks.length === commands.length
            ? this.#commit(later, batch, stored, receipts, options, steps)
            : this.#evaluate(later, batch, stored, options);
        if (outcome === undefined) return;
        if (batch.isConfirmed) this.#succeed(later, batch, outcome);
        else this.#confirm(later, [[batch, outcome]]);
      };
      batch.queue.step = "queue";
      if (this.#groups.hold(batch.tasks, steps, resume)) return undefined;
      return this.#commit(at, batch, stored, receipts, options, steps);
    };
    batch.queue.step = "script";
    const steps = this.#evaluatorOf(batch.tasks[0]).evaluate(input, (laterSteps, later) => {
      // A task that has timed out was reported as not applied, so the outcome must not be stored.
      if (!this.#isLeading(batch) || batch.tasks.some(({ isAnswered }) => isAnswered))
        return this.#retry(batch);
      const outcome = commit(later, laterSteps);
      if (outcome !== undefined) this.#confirm(later, [[batch, outcome]]);
    });
    return steps && commit(now, steps);
  }

  /** Writes the interrupted record under this term's ballot. `stored` is the merge of a majority. */
  #resumeWrite(
    now: Millis,
    batch: Batch,
    stored: Stored,
    options: BatchOptions,
    interrupted: InterruptedWrite,
  ): void {
    const { tasks, outcome, versions } = interrupted;
    if (
      this.#mayBeCollected(batch, stored, interrupted) ||
      !mayResumeWrite(versions, stored.versions)
    ) {
      this.#abandonWrite(now, batch.queue);
      this.#schedule(batch.queue);
      return;
    }
    this.#interrupted.delete(batch.queue);
    const record = restamp(merge(stored.versions, versions), options);
    this.#write(now, { ...batch, tasks, isResumed: true }, outcome, record, stored.round);
  }

  /**
   * Whether a later GC round may have removed another leader's tombstone. That leaves no record, and
   * puts the leader's ballot in the watermark. Within one epoch, only this data centre writes the key.
   */
  #mayBeCollected(batch: Batch, stored: Stored, { term, gcRound }: InterruptedWrite): boolean {
    if (stored.round === gcRound || stampOf(stored.versions) !== undefined) return false;
    if (stored.watermark === undefined || term.epoch !== batch.term.epoch) return true;
    const ring = this.#deps.ring();
    const ownDc = ring.dcOf(ring.self);
    return [...stored.watermark.keys()].some(
      (ballot) => ballot > term.ballot && (ring.dcOf(leaderOf(ballot)) ?? ownDc) === ownDc,
    );
  }

  /** Fails the tasks of an interrupted write that changed the key, and queues the others again. */
  #abandonWrite(now: Millis, queue: KeyQueue): void {
    const interrupted = this.#interrupted.get(queue);
    if (interrupted === undefined) return;
    this.#interrupted.delete(queue);
    const { tasks, failure } = interrupted;
    for (const task of tasks) if (task.mayBeApplied) task.finish(now, failure);
    queue.tasks = [...tasks.filter(({ mayBeApplied }) => !mayBeApplied), ...queue.tasks];
  }

  /** Returns the batch's outcome if it needs no write, and otherwise starts the write. */
  #commit(
    now: Millis,
    batch: Batch,
    { versions, round, readLock }: Stored,
    receipts: Receipts,
    options: BatchOptions,
    steps: Steps,
  ): BatchOutcome | undefined {
    assert(steps.length > 0 || batch.tasks.length === 0, "an evaluator makes progress");
    if (steps.length < batch.tasks.length)
      deferTasks(now, batch.queue, batch.tasks.splice(steps.length));
    const outcome = applyBatch(versions, receipts, batch.tasks, steps, options);
    let { record } = outcome;
    if (record === undefined) return outcome;
    if (readLock !== undefined) {
      assert(!outcome.hasChanged.includes(true), "reads under a read lock only restamp the record");
      record = { ...record, siblings: [...record.siblings, readLock] };
    }
    this.#write(now, batch, outcome, record, round);
    return undefined;
  }

  #write(
    now: Millis,
    batch: Batch,
    outcome: BatchOutcome,
    versions: Versions,
    gcRound: number,
  ): void {
    const { rounds, elections, ring, self, peers } = this.#deps;
    const { partition, term, queue, tasks } = batch;
    const write = { stamp: stampOf(versions)!, waiters: undefined, isCommitted: false };
    for (const [index, task] of tasks.entries()) {
      task.mayBeApplied = outcome.hasChanged[index]!;
      const step = stepOf(task.command);
      if (step?.kind === "lock" && task.mayBeApplied) step.onWrite?.(write);
    }
    elections.onWriteStarted(partition);
    queue.uncommitted = write;
    // Owners that accept in the first ring do so before a later move fences them, so it copies the write.
    const firstRing = ring();
    const hasMajority = (round: Round): boolean =>
      round.hasMajority(ring()) || (firstRing !== ring() && round.hasMajority(firstRing));
    queue.step = rounds.start(now, {
      request: {
        kind: "write",
        id: rounds.nextId(),
        partition,
        ballot: term.ballot,
        key: queue.key,
        versions,
        round: gcRound,
      },
      home: batch.home,
      traces: tracesOf(tasks),
      // A write that times out ends the term, so one short timeout must not cause an election.
      deadlineAt: Math.max(latestDeadlineOf(tasks), now + silentMsMax),
      isDone: (at, round) => {
        if (mayBeRefusedByAll(at, round, peers)) return undefined;
        if (!write.isCommitted && hasMajority(round)) {
          write.isCommitted = true;
          this.#answer(at, batch, outcome);
          endWrite(queue, true);
        }
        // Only the key's next batch waits for the local write, because it reads the local record.
        if (!write.isCommitted) return false;
        const own = round.voteOf(self);
        return own === undefined || own.reply !== undefined || this.#hasSlowDisk;
      },
      onEnd: (at, round) => {
        const { isCommitted } = write;
        // The record may now be on a minority, although it has this term's ballot.
        if (round.isFenced || (!isCommitted && !isRefusedByAll(round))) term.isEnded = true;
        endWrite(queue, false);
        if (isCommitted) {
          this.#trackLocalWrite(batch, round.voteOf(self)?.reply?.status === "ok");
          this.#deps.remoteCopies.send(at, partition, { key: queue.key, versions, round: gcRound });
          this.#continue(queue);
        } else if (
          round.isFenced &&
          at < round.spec.deadlineAt &&
          outcome.hasChanged.includes(true)
        ) {
          const failure = uncertainWriteFailureOf(round);
          this.#interrupted.set(queue, { tasks, outcome, versions, term, gcRound, failure });
          this.#parked.push(queue);
        } else this.#onWriteFailed(at, batch, round);
        elections.onWriteEnded(at, partition);
      },
    });
  }

  /** Confirms the ballot for batches of one partition that only read. */
  #confirm(now: Millis, group: readonly [Batch, BatchOutcome][]): void {
    const { rounds, ring } = this.#deps;
    const { partition, term } = group[0]![0];
    const confirmation = rounds.start(now, {
      request: { kind: "promise", id: rounds.nextId(), partition, ballot: term.ballot },
      deadlineAt: Math.max(...group.map(([{ tasks }]) => latestDeadlineOf(tasks))),
      asksMajorityFirst: true,
      traces: group.some(isTraced) ? tracesOf(group.flatMap(([{ tasks }]) => tasks)) : undefined,
      onEnd: (at, round, isMet) => {
        if (round.isFenced) term.isEnded = true;
        for (const [batch, outcome] of group) {
          if (isMet && term.epoch === ring().state.epoch) this.#succeed(at, batch, outcome);
          else this.#retry(batch);
        }
      },
    });
    for (const [{ queue }] of group) queue.step = confirmation;
  }

  #succeed(now: Millis, batch: Batch, outcome: BatchOutcome): void {
    this.#answer(now, batch, outcome);
    this.#continue(batch.queue);
  }

  #answer(now: Millis, { tasks }: Batch, { results }: BatchOutcome): void {
    for (const [index, task] of tasks.entries()) {
      const result = results[index]!;
      noticeResult(this.#deps.effects, task.command, result);
      task.finish(now, result);
    }
  }

  #continue(queue: KeyQueue): void {
    if (!this.#queues.release(queue)) this.#schedule(queue);
  }

  /** Fails the tasks that needed the write, and retries the others. */
  #onWriteFailed(now: Millis, batch: Batch, round: Round): void {
    const changed = batch.tasks.filter(({ mayBeApplied }) => mayBeApplied);
    if (changed.length === 0 && isShortOfSpace(round)) {
      this.#fail(now, batch, restampFailureOf(round));
      return;
    }
    const failure = batch.isResumed ? uncertainWriteFailureOf(round) : writeFailureOf(round);
    // A delete may fit in the reserved space without the writes that followed it.
    const isRetried = (task: KeyTask): boolean =>
      failure.applied === "no" && isDelete(task) && task !== changed.at(-1);
    const failing = new Set(changed.filter((task) => !isRetried(task)));
    batch.tasks = batch.tasks.filter((task) => !failing.has(task));
    for (const task of batch.tasks) task.mayBeApplied = false;
    for (const task of failing) task.finish(now, failure);
    this.#retry(batch);
  }

  /**
   * Records whether the local store took a write that a majority has, so that a leader with a full disk
   * keeps its term.
   */
  #trackLocalWrite({ term, queue }: Batch, isStored: boolean): void {
    const known = this.#staleKeys.get(term);
    if (isStored) known?.delete(toMapKey(queue.key));
    else if (known === undefined) this.#staleKeys.set(term, new Set([toMapKey(queue.key)]));
    else if (known.add(toMapKey(queue.key)).size > staleKeysMax) term.isEnded = true;
  }

  #isUpToDate({ term, queue }: Batch, local: Versions): boolean {
    // Another leader may have been elected meanwhile. A fenced read is repeated, but a fenced write
    // would have an unknown outcome.
    if (term.confirmedIn !== this.#deps.peers.contactVersion) return false;
    return isSettled(local, term.ballot) && !this.#staleKeys.get(term)?.has(toMapKey(queue.key));
  }

  #retry({ queue, tasks }: Batch): void {
    queue.tasks = [...tasks, ...queue.tasks];
    this.#parked.push(queue);
  }

  #fail(now: Millis, { queue, tasks }: Pick<Batch, "queue" | "tasks">, failure: Failed): void {
    this.#abandonWrite(now, queue);
    for (const task of tasks) task.finish(now, failure);
    this.#schedule(queue);
  }

  #schedule(queue: KeyQueue): void {
    if (this.#ready.push(queue) === 1) this.#deps.scheduleFlush();
  }
}

function isStep({ command }: KeyTask): boolean {
  return stepOf(command) !== undefined;
}

function mayRunUnderLock(queue: KeyQueue, task: KeyTask): boolean {
  return passesLock(task.command) || (queue.hasReadLock && isRead(task));
}

function isTraced([{ tasks }]: readonly [Batch, BatchOutcome]): boolean {
  return tracesOf(tasks) !== undefined;
}

function isRead({ command }: KeyTask): boolean {
  return isReadOnly(command);
}

function isDelete({ command }: KeyTask): boolean {
  return command.kind === "update" && command.update.kind === "delete";
}
