/** Connects the state machines of consistent buckets. See docs/internals/consistent-buckets.md. */

import type { Millis, NodeId, Partition } from "../../model/base/ids.ts";
import { frameBytesTarget } from "../../model/base/limits.ts";
import type { RingView } from "../../model/ring/ring.ts";
import type { BallotReply, MessageOf } from "../../protocol/messages.ts";
import type { ExecutorView } from "../base/execution.ts";
import type { ReplicaStateView, UnfencedRebuild } from "../node-context.ts";
import type { OwnerProbes } from "../peers/owner-probes.ts";
import type { KeyTask } from "../requests/key-queues.ts";
import type { WaitSample } from "../requests/waits.ts";
import { LocalSnapshots } from "../snapshots/local-snapshots.ts";
import { BallotAcceptor } from "./acceptor.ts";
import { Elections } from "./elections.ts";
import { Executions, type ExecutionsDeps } from "./executions.ts";
import { Leader, type LeaderDeps } from "./leader.ts";
import { Promises } from "./promises.ts";
import { RebuildFence } from "./rebuild-fence.ts";
import { RemoteCopies } from "./remote-copies.ts";
import { Rounds } from "./rounds.ts";

export interface ConsistentDeps
  extends ExecutionsDeps,
    Pick<
      LeaderDeps,
      | "isRingOutdated"
      | "onGcRoundMismatch"
      | "scheduleFlush"
      | "evaluatorOf"
      | "onStaleLock"
      | "receiptLimits"
    > {
  readonly probes: OwnerProbes;
  readonly replicaState: ReplicaStateView & { unfencedRebuilds(): Iterable<UnfencedRebuild> };
  /** True once enough peers have reported whether this node's data directory was rolled back. */
  isRollbackChecked(): boolean;
  isWatermarkInstalled(partition: Partition): boolean;
}

const noDueExpiries: ExecutorView["dueExpiries"] = {
  has: () => false,
  apply: (_, stored) => stored,
};

export class ConsistentKeys {
  readonly snapshots: LocalSnapshots;
  readonly executions: Executions;
  readonly #deps: ConsistentDeps;
  readonly #promises: Promises;
  readonly #acceptor: BallotAcceptor;
  readonly #rounds: Rounds;
  readonly #elections: Elections;
  readonly #leader: Leader;
  readonly #remoteCopies: RemoteCopies;
  readonly #fence: RebuildFence;
  #isRollbackChecked = false;

  constructor(deps: ConsistentDeps) {
    const { replicaState } = deps;
    const isComplete = (partition: Partition): boolean => {
      this.#isRollbackChecked ||= deps.isRollbackChecked();
      const isHeld = this.#isRollbackChecked && deps.ring().holds(partition);
      return isHeld && replicaState.of(partition) !== "rebuilding";
    };
    const promises = new Promises(deps);
    this.#deps = deps;
    this.#promises = promises;
    this.snapshots = new LocalSnapshots({
      isComplete: (partition) => isComplete(partition) && deps.isWatermarkInstalled(partition),
      ...deps,
    });
    this.#acceptor = new BallotAcceptor({
      snapshots: this.snapshots,
      promises,
      isComplete,
      stepDown: (...args) => this.#elections.stepDown(...args),
      ...deps,
    });
    const rounds = new Rounds({ acceptor: this.#acceptor, ...deps });
    this.#rounds = rounds;
    this.#elections = new Elections({
      rounds,
      promises,
      onElected: () => this.#leader.retryParked(),
      ...deps,
    });
    this.#remoteCopies = new RemoteCopies(deps);
    this.#leader = new Leader({
      remoteCopies: this.#remoteCopies,
      rounds,
      promises,
      elections: this.#elections,
      isComplete,
      ...deps,
    });
    this.executions = new Executions(deps);
    this.#fence = new RebuildFence({
      rounds,
      elections: this.#elections,
      unfencedRebuilds: () => replicaState.unfencedRebuilds(),
      ...deps,
    });
  }

  /** Calls `onPromisesLost` if the saved promises cannot be read. */
  start(onPromisesLost: (now: Millis) => void): void {
    this.#promises.load(onPromisesLost);
  }

  /** The number of partitions that this node leads. */
  get leaderCount(): number {
    return this.executions.isActive ? this.#deps.ring().partitions : this.#elections.leaderCount;
  }

  get promises(): Pick<Promises, "highest" | "raiseAllAbove"> {
    return this.#promises;
  }

  formerOwnersOf(now: Millis, partition: Partition): readonly NodeId[] {
    return this.#elections.formerOwnersOf(now, partition);
  }

  submit(task: KeyTask): void {
    if (this.executions.isActive) this.executions.submit(task, () => this.#leader.submit(task));
    else this.#leader.submit(task);
  }

  sampleWaits(sample: WaitSample): void {
    this.#leader.sampleWaits(sample);
    this.executions.sampleWaits(sample);
  }

  readonly prepare: Leader["prepare"] = (now, key) => {
    if (!this.executions.isActive) this.#leader.prepare(now, key);
  };

  get dueExpiries(): ExecutorView["dueExpiries"] {
    return this.#deps.executor?.dueExpiries ?? noDueExpiries;
  }

  readonly whenCommitted: Leader["whenCommitted"] = (key, versions, done) => {
    if (this.executions.isActive) this.executions.whenCommitted(key, done);
    else this.#leader.whenCommitted(key, versions, done);
  };

  receive(
    now: Millis,
    from: NodeId,
    message: MessageOf<"ballot-requests" | "ballot-replies">,
  ): void {
    if (message.kind === "ballot-replies") {
      this.#deps.probes.recordReply(now, from);
      this.#rounds.receive(now, from, message.epoch, message.replies);
    } else
      this.#acceptor.serve(now, from, message.requests, (_, replies) =>
        this.#sendReplies(from, replies),
      );
  }

  onFlush(now: Millis): void {
    this.executions.flush(now);
    this.#leader.startBatches(now);
  }

  /** Call at the end of each event. */
  sendRequests(now: Millis): void {
    this.#rounds.flush(now);
  }

  onRingChanged(now: Millis, previous: RingView): void {
    this.#elections.onRingChanged(now, previous);
    this.#rounds.checkAll(now);
  }

  tick(now: Millis): void {
    this.snapshots.tick(now);
    this.#rounds.tick(now);
    this.executions.tick(now);
    this.executions.flush(now);
    this.#elections.answerClaims(now);
    this.#leader.checkWriteGroups(now);
    this.#leader.retryParked();
    this.#leader.checkLocks(now);
    this.#leader.startBatches(now);
    this.#fence.tick(now);
    this.#remoteCopies.tick(now);
  }

  drain(): void {
    this.#acceptor.drain();
  }

  get isDrained(): boolean {
    return this.#acceptor.isDrained;
  }

  /** Splits the replies, because those with values could together exceed the frame limit. */
  #sendReplies(to: NodeId, all: readonly BallotReply[]): void {
    const { effects, ring } = this.#deps;
    let [from, bytes] = [0, 0];
    all.forEach(({ versions }, index) => {
      for (const { value } of versions?.siblings ?? []) bytes += value.length;
      if (bytes < frameBytesTarget && index < all.length - 1) return;
      effects.send(to, {
        kind: "ballot-replies",
        epoch: ring().state.epoch,
        replies: all.slice(from, index + 1),
      });
      [from, bytes] = [index + 1, 0];
    });
  }
}
