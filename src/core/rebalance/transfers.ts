/**
 * Schedules inbound transfers for rebuilding partitions. A few transfers run at a time, each from
 * one live owner. The scheduler prefers a source in the local data centre, then the source with the
 * fewest streams to this node. Anti-entropy fetches any missing keys afterwards, so a stream can
 * safely be interrupted, repeated or skipped.
 *
 * If a source offers it, one stream in key order copies many partitions (key-order-groups.ts).
 *
 * The store refuses a chunk that does not fit in the disk's spare space (base/disk-space.ts). No
 * stream then starts until that chunk fits, so the remaining space stays available for writes.
 */

import { unreachable } from "../../../native-free-engine/base/assert.ts";
import type { Millis, NodeId, Partition } from "../../model/base/ids.ts";
import { maintenanceIntervalMs, peerPollIntervalMs } from "../../model/base/timeouts.ts";
import type { TransferMessage } from "../../protocol/messages.ts";
import type { NodeContext, PendingRebuild, ReplicaStateView } from "../node-context.ts";
import { type InboundResult, InboundTransfer } from "./inbound.ts";
import { planGroups } from "./key-order-groups.ts";
import { OutboundTransfers } from "./outbound.ts";
import { TransferThrottle } from "./throttle.ts";
import type { TransferTuning } from "./transfer-tuning.ts";

export interface TransferDeps extends NodeContext {
  readonly replicaState: ReplicaStateView & { pendingRebuilds(): Iterable<PendingRebuild> };
  readonly tuning: TransferTuning;
}

/** Progress of one inbound transfer. */
export interface TransferReport {
  readonly partition: Partition;
  /** The node that sends the data. Set only in the `streaming` phase. */
  readonly source: NodeId | undefined;
  readonly target: NodeId;
  /** `paused`: the target lacks disk space. The transfer resumes by itself once there is space. */
  readonly phase: "waiting" | "paused" | "streaming" | "verifying";
  /** Number of keys received so far. */
  readonly keysDone: number;
  /** Estimated number of keys in the partition. Undefined before the first chunk arrives. */
  readonly keysTotal: number | undefined;
  readonly bytesDone: number;
  readonly startedAt: Millis | undefined;
  readonly etaMs: Millis | undefined;
}

type StreamMessage = Exclude<TransferMessage, { readonly kind: "filled-ask" | "filled" }>;

interface TransferTask {
  readonly inbound: InboundTransfer;
  /** Owners that recently refused the transfer. If all refuse, anti-entropy copies the data. */
  readonly refusedBy: Map<NodeId, Millis>;
  /** True once the Merkle root comparison has shown that the partition must be streamed. */
  needsStream: boolean;
  /** True once the bulk copy has finished or was skipped. Anti-entropy fetches the rest. */
  isStreamed: boolean;
  /** Earliest time to start or resume. */
  notBefore: Millis;
  /** Set while the task may still join a group: the time until which it waits for the probes of other tasks. */
  groupsUntil: Millis | undefined;
  /** The task whose stream in key order copies this partition. It may be this task. */
  leader: TransferTask | undefined;
}

/** Limit on concurrent checks of whether a partition must be streamed. */
const probesMax = 8;
/** Limit on the wait for the probes of other partitions, which may have no live source. */
const groupingMsMax = 2_000;
/** How often a node with paused transfers checks its free space. */
const spaceCheckIntervalMs = 500;

export class Transfers {
  readonly #deps: TransferDeps;
  readonly #outbound: OutboundTransfers;
  readonly #tasks = new Map<Partition, TransferTask>();
  readonly #inboundThrottle: TransferThrottle;
  readonly #backoffUntil = new Map<NodeId, Millis>();
  #lastRequestId: number;
  #nextCheckAt: Millis = 0;
  #now: Millis = 0;
  /** While streams are paused, the spare disk space at which they resume. */
  #awaitedSpareBytes: number | undefined;
  #nextSpaceCheckAt: Millis = 0;
  /** The current rate limit. A change applies to running transfers. */
  bytesPerSecond: number;

  constructor(deps: TransferDeps) {
    this.#deps = deps;
    // Start at a random ID, so that a reply from before a restart does not match a new request.
    this.#lastRequestId = deps.random.below(2 ** 30);
    this.bytesPerSecond = deps.tuning.bytesPerSecond;
    const limits = { share: deps.share, bytesPerSecond: () => this.bytesPerSecond };
    this.#inboundThrottle = new TransferThrottle(limits);
    this.#outbound = new OutboundTransfers({ throttle: new TransferThrottle(limits), ...deps });
  }

  receive(now: Millis, from: NodeId, message: StreamMessage): void {
    if (message.kind === "transfer-ask") this.#outbound.receive(now, from, message);
    else this.#tasks.get(message.partition)?.inbound.receive(now, from, message);
  }

  tick(now: Millis): void {
    this.#now = now;
    this.#outbound.tick(now);
    for (const { inbound } of this.#tasks.values()) {
      if (inbound.source === undefined) continue;
      if (this.#deps.peers.isUp(inbound.source, "disk")) inbound.tick(now);
      else inbound.stop();
    }
    if (now >= this.#nextCheckAt) {
      this.#nextCheckAt = now + maintenanceIntervalMs;
      this.#syncTasks();
      this.#resumeIfSpace(now);
    }
    this.#startTransfers(now);
  }

  /** True while a transfer waits for disk space on this node. */
  get isPaused(): boolean {
    return this.#tasks.values().some((task) => this.#isTaskPaused(task.leader ?? task));
  }

  #isTaskPaused({ inbound, needsStream, isStreamed }: TransferTask): boolean {
    if (this.#awaitedSpareBytes === undefined) return false;
    const isWaiting = needsStream && !isStreamed && inbound.source === undefined;
    return isWaiting && !this.#isComplete(inbound.partition);
  }

  #isComplete(partition: Partition): boolean {
    return this.#deps.replicaState.of(partition) !== "rebuilding";
  }

  #resumeIfSpace(now: Millis): void {
    if (this.#tasks.size === 0) this.#awaitedSpareBytes = undefined;
    const bytes = this.#awaitedSpareBytes;
    if (bytes === undefined || now < this.#nextSpaceCheckAt) return;
    this.#nextSpaceCheckAt = now + spaceCheckIntervalMs;
    this.#deps.effects.store({ kind: "measure" }, (outcome) => {
      if (outcome.kind !== "measured") return;
      const { space } = outcome;
      if (space === undefined || space.spareBytes >= bytes) this.#awaitedSpareBytes = undefined;
    });
  }

  /** Yields the incomplete replicas that are past the bulk transfer and ready for anti-entropy. */
  *streamedRebuilds(): IterableIterator<PendingRebuild> {
    for (const rebuild of this.#deps.replicaState.pendingRebuilds()) {
      if (rebuild.since > this.#now) continue;
      if (this.#tasks.get(rebuild.partition)?.isStreamed === true) yield rebuild;
    }
  }

  report(): readonly TransferReport[] {
    return [...this.#tasks.values()].map((task) => this.#reportProgress(task));
  }

  /** Keeps exactly one task per rebuilding partition. */
  #syncTasks(): void {
    const wanted = new Set<Partition>();
    for (const { partition } of this.#deps.replicaState.pendingRebuilds()) {
      wanted.add(partition);
      if (!this.#tasks.has(partition)) this.#addTask(partition);
    }
    for (const [partition, task] of this.#tasks) {
      if (wanted.has(partition)) continue;
      task.inbound.stop();
      if (task.leader === task) this.#endGroup(task);
      else task.leader?.inbound.group?.delete(partition);
      this.#tasks.delete(partition);
    }
  }

  #addTask(partition: Partition): void {
    const inbound = new InboundTransfer({
      partition,
      throttle: this.#inboundThrottle,
      isReplicaComplete: () => this.#isComplete(partition),
      nextRequestId: () => ++this.#lastRequestId,
      onEnd: (now, end) => this.#onTransferEnd(now, task, end),
      ...this.#deps,
    });
    const task: TransferTask = {
      inbound,
      refusedBy: new Map(),
      needsStream: false,
      isStreamed: false,
      groupsUntil: undefined,
      leader: undefined,
      notBefore: this.#now + this.#deps.tuning.startDelayMs,
    };
    this.#tasks.set(partition, task);
  }

  /**
   * Starts waiting transfers, up to the concurrency limits. Runs at each tick and when a stream
   * ends. Probes end in bursts, and a scan of all tasks after each would block the event loop.
   */
  #startTransfers(now: Millis): void {
    if (this.#tasks.size === 0) return;
    const { inboundMax } = this.#deps.tuning;
    const streams = this.#inboundThrottle.isReady(now) ? inboundMax : 0;
    const freeSlots = { streams, probes: probesMax };
    const streamsBySource = new Map<NodeId, number>();
    const takeSlot = (source: NodeId, isStream: boolean): void => {
      freeSlots[isStream ? "streams" : "probes"] -= 1;
      if (isStream) streamsBySource.set(source, (streamsBySource.get(source) ?? 0) + 1);
    };
    for (const { inbound, needsStream } of this.#tasks.values()) {
      if (inbound.source !== undefined) takeSlot(inbound.source, needsStream);
    }
    if (freeSlots.streams <= 0 && freeSlots.probes <= 0) return;
    this.#formGroups(now);
    for (const task of this.#tasks.values()) {
      const { inbound, needsStream, isStreamed, notBefore, groupsUntil, leader = task } = task;
      if (groupsUntil !== undefined || leader !== task) continue;
      if (isStreamed || inbound.source !== undefined || now < notBefore) continue;
      if (freeSlots[needsStream ? "streams" : "probes"] <= 0 || this.#isTaskPaused(task)) continue;
      const source = this.#pickSource(now, task, streamsBySource);
      if (source === undefined) continue;
      takeSlot(source, needsStream);
      if (needsStream) inbound.stream(now, source);
      else inbound.probe(source);
    }
  }

  /** Once the probes have ended, groups the tasks whose sources have offered key order. The others stream alone. */
  #formGroups(now: Millis): void {
    const tasks = [...this.#tasks.values()];
    const waiting = tasks.filter(({ groupsUntil }) => groupsUntil !== undefined);
    if (waiting.length === 0) return;
    const isProbing = tasks.some(({ needsStream, isStreamed }) => !needsStream && !isStreamed);
    if (isProbing && waiting.every(({ groupsUntil }) => now < groupsUntil!)) return;
    for (const task of waiting) task.groupsUntil = undefined;
    const { self, peers, tuning } = this.#deps;
    const ring = this.#deps.ring();
    const isLocal = (node: NodeId): boolean => ring.dcOf(node) === ring.dcOf(self);
    const sourcesOf = (partition: Partition): NodeId[] => {
      const live = ring.owners(partition).filter((one) => one !== self && peers.isUp(one, "disk"));
      return live.some(isLocal) ? live.filter(isLocal) : live;
    };
    const partitions = waiting.map(({ inbound }) => inbound.partition);
    for (const group of planGroups(partitions, sourcesOf, ring.state.owners, tuning.inboundMax)) {
      const members = group.map((partition) => this.#tasks.get(partition)!);
      for (const member of members) member.leader = members[0];
      members[0]!.inbound.setGroup(new Set(group));
    }
  }

  /** Returns the group's tasks, which are separate again. */
  #endGroup({ inbound }: TransferTask): TransferTask[] {
    const members = [...inbound.group!].map((partition) => this.#tasks.get(partition)!);
    for (const member of members) member.leader = undefined;
    inbound.setGroup(undefined);
    return members;
  }

  #pickSource(
    now: Millis,
    task: TransferTask,
    streamsBySource: ReadonlyMap<NodeId, number>,
  ): NodeId | undefined {
    const { inbound, refusedBy } = task;
    const { self, peers } = this.#deps;
    const { partition } = inbound;
    const ring = this.#deps.ring();
    for (const [node, at] of refusedBy) if (now - at >= peerPollIntervalMs) refusedBy.delete(node);
    let owners = ring.owners(partition).filter((node) => node !== self && !refusedBy.has(node));
    if (inbound.group !== undefined) {
      const group = [...inbound.group];
      const ownsGroup = (node: NodeId) => group.every((one) => ring.owners(one).includes(node));
      const sources = owners.filter((node) => peers.isUp(node, "disk") && ownsGroup(node));
      if (sources.length > 0) owners = sources;
      else this.#endGroup(task);
    }
    const first = owners.length === 0 ? 0 : partition % owners.length;
    const localDc = ring.dcOf(self);
    let best: { readonly node: NodeId; readonly cost: number } | undefined;
    for (const node of [...owners.slice(first), ...owners.slice(0, first)]) {
      if (!peers.isUp(node, "disk") || now < (this.#backoffUntil.get(node) ?? 0)) continue;
      const cost = (streamsBySource.get(node) ?? 0) + (ring.dcOf(node) === localDc ? 0 : 1_000);
      if (best === undefined || cost < best.cost) best = { node, cost };
    }
    return best?.node;
  }

  #onTransferEnd(now: Millis, task: TransferTask, end: InboundResult): void {
    const { inbound } = task;
    const { partition, source, changedKeyCount, receivedBytes } = inbound;
    inbound.stop();
    if (source === undefined) return;
    const { retryMs } = this.#deps.tuning;
    const ring = this.#deps.ring();
    const owners = ring.owners(partition).filter((node) => ring.isMember(node));
    const pause = retryMs / 2 + this.#deps.random.below(retryMs);
    switch (end) {
      case "streamed":
      case "skipped":
        // The first notice of a group has its totals.
        for (const member of inbound.group ? this.#endGroup(task) : [task]) {
          member.isStreamed = true;
          const [keys, bytes] = member === task ? [changedKeyCount, receivedBytes] : [0, 0];
          const { partition } = member.inbound;
          this.#deps.effects.notice({ kind: "streamed", partition, source, keys, bytes });
        }
        break;
      case "differs":
        if (!task.needsStream && inbound.isOfferedKeyOrder) task.groupsUntil = now + groupingMsMax;
        task.needsStream = true;
        break;
      case "refused":
        // The source may lack only one partition of a group.
        if (inbound.group !== undefined) this.#endGroup(task);
        else {
          task.refusedBy.set(source, now);
          task.isStreamed = owners.every((id) => id === this.#deps.self || task.refusedBy.has(id));
        }
        break;
      case "timeout":
      case "busy":
        if (end === "timeout") this.#deps.peers.recordTimeout(source);
        this.#backoffUntil.set(source, now + pause);
        break;
      case "store":
        task.notBefore = now + pause;
        break;
      case "no-space":
        this.#awaitedSpareBytes = inbound.lastChunkBytes;
        break;
      default:
        unreachable(end);
    }
    if (end === "streamed") this.#startTransfers(now);
  }

  #reportProgress(task: TransferTask): TransferReport {
    const { leader = task } = task;
    const { inbound, needsStream, isStreamed } = leader;
    const idlePhase = this.#isTaskPaused(leader) ? "paused" : "waiting";
    const { partition } = task.inbound;
    const { source, startedAt } = inbound;
    // The partitions of a group advance together, so each reports an equal share.
    const shareOf = (total: number): number => Math.round(total / (inbound.group?.size ?? 1));
    const keysDone = shareOf(inbound.receivedKeyCount);
    const fraction = isStreamed ? 1 : inbound.fractionDone;
    const tookMs = startedAt === undefined ? 0 : this.#now - startedAt;
    const isStreaming = needsStream && source !== undefined;
    const hasEstimate = fraction > 0;
    return {
      partition,
      source: isStreaming ? source : undefined,
      target: this.#deps.self,
      phase: isStreamed ? "verifying" : isStreaming ? "streaming" : idlePhase,
      keysDone,
      keysTotal: hasEstimate ? Math.round(keysDone / fraction) : undefined,
      bytesDone: shareOf(inbound.receivedBytes),
      startedAt,
      etaMs:
        hasEstimate && idlePhase !== "paused"
          ? Math.round((tookMs * (1 - fraction)) / fraction)
          : undefined,
    };
  }
}
