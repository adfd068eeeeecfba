/** Base classes, dependencies and timeouts shared by all pending requests. */

import type { Failed } from "../../model/base/failure.ts";
import type { HedgeBudget } from "../../model/base/hedge-budget.ts";
import type { CallerId, Millis, NodeId, Partition, RequestId } from "../../model/base/ids.ts";
import type { Key } from "../../model/base/key.ts";
import {
  digestsPerPageMax,
  hedgeOneIn,
  receiptsMax,
  requestsMax,
} from "../../model/base/limits.ts";
import { peerTimeoutMs } from "../../model/base/timeouts.ts";
import { findBucket } from "../../model/ring/buckets.ts";
import type { RingView } from "../../model/ring/ring.ts";
import type { BucketResolver, RingState } from "../../model/ring/ring-state.ts";
import { batchWorkBytesMax } from "../../model/updates/batch-work.ts";
import type {
  AtomicCommand,
  Command,
  CommandOf,
  Result,
  ResultCallback,
} from "../../protocol/commands.ts";
import type { ReplicaMessage } from "../../protocol/messages.ts";
import type { ExecutorView } from "../base/execution.ts";
import type { NodeContext, ReplicaStateView } from "../node-context.ts";
import type { OwnerProbes } from "../peers/owner-probes.ts";
import type { PeerClocks } from "../peers/peer-clocks.ts";
import type { Forwarder } from "./forwarder.ts";
import type { KeyTask } from "./key-queues.ts";
import type { ReplicaBacklogs } from "./replica-backlogs.ts";
import type { ReplicaGroups } from "./replica-groups.ts";
import type { SlowRequests } from "./slow-requests.ts";
import type { QuorumCommand } from "./validate.ts";
import type { WaitSample } from "./waits.ts";

export const quorumDefaults = {
  /** A read is hedged after this factor times the average latency of its slowest replica. */
  hedgeFactor: 3,
  hedgeMsMin: 2,
  hedgeOneIn,
  /** How long the coordinator waits for a replica's ack before it stores a hint for the replica. */
  hintAfterMs: 2_000,
  /** Timeout for a relay node in another data centre. */
  relayTimeoutMs: 4_000,
  /** Timeout for a forwarded write, after which the next owner is tried. */
  forwardTimeoutMs: 1_500,
  /** Limit on unanswered reads, and on unanswered writes. */
  requestsMax,
  /** Limit on the receipts of one consistent key. */
  receiptsMax,
  /** Limit on the work of one batch of updates (updates/batch-work.ts). */
  batchWorkBytesMax,
  /** Limit on the key digests in one message of anti-entropy. */
  digestsPerPageMax,
  /** Limit on the keys that one page of a sole member counts or returns. `pageKeysMax` also limits the latter. */
  viewPageKeysMax: 32_768,
  /** Maximum requests that may keep waiting for replicas after the client has its result. */
  backgroundRequestsMax: 8_192,
  /** See `BacklogTuning`. */
  replicaBacklogMax: 1_024,
  backPressureMsMax: 250,
  /** Replaces `hintAfterMs` during overload or back-pressure. */
  writeStallMsMax: 5_000,
};

export type QuorumTuning = Readonly<typeof quorumDefaults>;

export interface CoordinatorDeps extends NodeContext {
  readonly replicaState: ReplicaStateView;
  /** Default read and write quorums. */
  readonly r: number;
  readonly w: number;
  readonly tuning?: QuorumTuning;
  /** Returns the error for a forwarded command that another owner should run. */
  readonly checkForward?: (command: Command) => Failed | undefined;
  /** Returns the newer ring that a full or stalled disk keeps this node from installing. */
  readonly unsavableRing?: () => RingState | undefined;
  readonly probes: OwnerProbes;
  readonly slowRequests: Pick<SlowRequests, "track">;
  /** Keeps two owners from applying ordinary updates at once. */
  readonly handovers: {
    startBatch(now: Millis, partition: Partition, run: () => void): void;
    cancelBatch(now: Millis, partition: Partition, run: () => void): void;
    onBatchEnded(now: Millis, partition: Partition): void;
  };
  readonly peerClocks: PeerClocks;
  /** Requests a call of `Coordinator.flush` at the end of this event-loop turn. */
  scheduleFlush(): void;
  /** Runs a transaction that another node has forwarded. */
  onForwardedTransaction(command: AtomicCommand, answer: ResultCallback, caller: CallerId): void;
  /** Serves the keys of consistent buckets. */
  readonly leader: {
    submit(task: KeyTask): void;
    prepare(now: Millis, key: Key): void;
    sampleWaits(sample: WaitSample): void;
    readonly executions: { readonly isActive: boolean };
    readonly dueExpiries: ExecutorView["dueExpiries"];
  };
}

export interface RequestDeps extends CoordinatorDeps {
  readonly tuning: QuorumTuning;
  readonly forwarder: Forwarder;
  readonly hedgeBudget: HedgeBudget;
  readonly replicaGroups: ReplicaGroups;
  readonly backlogs: ReplicaBacklogs;
  readonly table: RequestTable;
}

/** Callbacks from a pending request to the coordinator. */
export interface RequestTable {
  /** Called once the clients have their results. Replication or read repair may continue. */
  onAnswered(request: PendingRequest): void;
  remove(request: PendingRequest): void;
  /** Starts a request that no client waits for. */
  start(now: Millis, create: (id: RequestId) => PendingRequest): void;
  /** Registers a part that was split off a batch. */
  addPart(part: PendingRequest): void;
  /** Coordinates the command on this node. Forwards only a put that the full disk refuses. */
  coordinate(now: Millis, command: QuorumCommand, answer: ResultCallback): void;
  /** Runs a read for the admitted request `parent`. It is not shed here, where it would wait for that request's room. */
  read(now: Millis, command: CommandOf<"get">, answer: ResultCallback, parent: Command): void;
}

export const timeoutCheckIntervalMs = 50;

/** After this time, a request also asks another node in place of a silent replica. */
export function replicaTimeoutOf({ load }: RequestDeps, deadlineMs: Millis): Millis {
  return Math.min(Math.max(peerTimeoutMs, load.overloadMs), deadlineMs / 2);
}

/** After this time, the node that forwarded a put tries the next owner. */
export function forwardTimeoutOf({ tuning, load }: RequestDeps, deadlineMs: Millis): Millis {
  return Math.min(Math.max(tuning.forwardTimeoutMs, 2 * load.overloadMs), deadlineMs * 0.4);
}

/** True for a reply to a get or a row read from a node that is rebuilding the partition, or does not hold it. */
export function lacksReplica(message: ReplicaMessage): boolean {
  if (message.kind === "range-reply")
    return message.isCatchingUp === true && message.excluded.length > 0;
  return message.kind === "read-reply" && message.replicaState === "rebuilding";
}

/** The state machine of one request in flight (Dynamo, section 5). */
export abstract class PendingRequest {
  id: RequestId;
  /** The number of consecutive request IDs, from `id` on. Only a batch has more than one. */
  size = 1;
  protected readonly deps: RequestDeps;
  /** The client has its result. Replication or read repair may continue until `isDone`. */
  isAnswered = false;
  isDone = false;
  /** True if the request uses a strict quorum, in which only the key's owners count. */
  isStrict = false;

  constructor(deps: RequestDeps, id: RequestId) {
    this.id = id;
    this.deps = deps;
  }

  /** Starts the request and returns the time of its first timeout check. */
  abstract start(now: Millis): Millis;
  abstract receive(now: Millis, from: NodeId, message: ReplicaMessage): void;
  /** Checks timeouts and returns the time of the next check. */
  abstract onTimer(now: Millis): Millis;
  /** Stops waiting for the remaining replicas, at shutdown or above `backgroundRequestsMax`. */
  finishEarly?(now: Millis): void;
  /** Reports what its clients are waiting for. Reports nothing once they have their results. */
  sampleWaits?(sample: WaitSample): void;

  protected markAnswered(): void {
    this.isAnswered = true;
    this.deps.table.onAnswered(this);
  }

  protected end(): void {
    if (this.isDone) return;
    this.isDone = true;
    this.deps.table.remove(this);
  }
}

/** A pending client command. It sends the client exactly one result. */
export abstract class PendingCommand<C extends QuorumCommand> extends PendingRequest {
  protected readonly command: C;
  protected readonly answer: ResultCallback;
  protected startedAt: Millis = 0;

  constructor(deps: RequestDeps, id: RequestId, command: C, answer: ResultCallback) {
    super(deps, id);
    this.command = command;
    this.answer = answer;
  }

  protected reply(result: Result): void {
    this.markAnswered();
    this.answer(result);
  }

  /**
   * Ends this request and coordinates `command` locally instead, passing its result to `answer`.
   */
  protected replaceWith(now: Millis, command: C, answer: ResultCallback): void {
    this.markAnswered();
    this.end();
    this.deps.table.coordinate(now, command, answer);
  }
}

/** Default request settings. A bucket's settings override the node's settings. */
export interface RequestDefaults {
  readonly r: number;
  readonly w: number;
  /** Default time to live of a write; 0 means no expiry. */
  readonly ttlMs: Millis;
  readonly resolver: BucketResolver;
}

export function requestDefaultsOf(
  node: { readonly r: number; readonly w: number; ring(): RingView },
  bucket: string,
): RequestDefaults {
  const { r, w } = node;
  const record = findBucket(node.ring().state, bucket);
  if (record === undefined) return { r, w, ttlMs: 0, resolver: "siblings" };
  const { ttlMs, resolver } = record;
  return { r: record.r || r, w: record.w || w, ttlMs, resolver };
}
