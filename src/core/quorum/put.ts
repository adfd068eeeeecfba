/**
 * Coordinates one write. The coordinator applies the write locally under a new dot, and sends the
 * result to the other owners or their fallback nodes. It replies once the write is durable on `w`
 * replicas. Replication continues until each owner has the write or a hint exists for that owner.
 */

import { failed } from "../base/failure.ts";
import type { Millis, NodeId, RequestId } from "../base/ids.ts";
import { siblingBytesMax, siblingsMax } from "../base/limits.ts";
import type { ExpiringValue, PutCommand, Result, ResultCallback } from "../commands.ts";
import type { StoreOutcome } from "../events.ts";
import { canStoreHints } from "../hinted-handoff/hint-routing.ts";
import type { ReplicaMessage } from "../messages.ts";
import {
  PendingCommand,
  type RequestDefaults,
  type RequestDeps,
  requestDefaultsOf,
  timeoutCheckIntervalMs,
} from "../requests/pending-request.ts";
import { targetsOf, type WritePlacement } from "../requests/placement.ts";
import { backlogWeightOf } from "../requests/replica-backlogs.ts";
import { Trace } from "../requests/trace.ts";
import { bucketPending } from "../ring/bucket-changes.ts";
import { unionOf } from "../ring/check-ring.ts";
import { consistentBucketsOf } from "../ring/consistent-buckets.ts";
import { type CausalContext, type Change, emptyContext } from "../versions/versions.ts";
import { RemoteReplicas } from "./remote-replicas.ts";
import { WriteReplicas } from "./write-replicas.ts";

const noNodes: readonly NodeId[] = [];

export class PendingPut extends PendingCommand<PutCommand> {
  readonly #defaults: RequestDefaults;
  readonly #writeQuorum: number;
  #trace: Trace | undefined;
  #replicas: WriteReplicas | undefined;
  #remoteReplicas: RemoteReplicas | undefined;
  #context: CausalContext = emptyContext;
  #replicaErrors = "";
  /** The nodes that refused the write with DISK_FULL. */
  #fullNodes: readonly NodeId[] = noNodes;
  #mayBeStoredLocally = false;
  /** The nodes that have this write in their backlog, because it was answered before they replied. */
  #laggingNodes: readonly NodeId[] = noNodes;

  constructor(deps: RequestDeps, id: RequestId, command: PutCommand, answer: ResultCallback) {
    super(deps, id, command, answer);
    this.#defaults = requestDefaultsOf(deps, command.key.bucket);
    this.#writeQuorum = command.w ?? this.#defaults.w;
  }

  start(now: Millis): Millis {
    const { placements, self } = this.deps;
    const { key, strict, trace, deadlineMs } = this.command;
    this.startedAt = now;
    this.isStrict = strict;
    if (trace) this.#trace = new Trace(now);
    const ring = this.deps.ring();
    const partition = ring.partitionOf(key);
    const placement = placements.placeWrite(ring, partition, strict);
    const [local] = placement.writes;
    if (local === undefined) return now;
    // The bucket became consistent after the write was admitted, as during the read of a set.
    if (consistentBucketsOf(ring.state).has(key.bucket)) {
      this.#fail(bucketPending(key.bucket));
      return now;
    }
    this.#replicas = new WriteReplicas(this.deps, local, {
      id: this.id,
      key,
      w: this.#writeQuorum,
      deadlineMs,
      placement,
      trace: this.#trace,
      listener: this,
    });
    const groups = ring.remoteReplicas(partition);
    if (groups.length > 0) {
      const { id } = this;
      const trace = this.#trace;
      this.#remoteReplicas = new RemoteReplicas(this.deps, { id, key, deadlineMs, groups, trace });
    }
    this.#trace?.add(
      now,
      self,
      `coordinates: ${describePlacement(placement)} w=${this.#writeQuorum}`,
    );
    // Check the quorum before writing anything, so that a rejected write has no effect.
    if (this.#replicas.quorumStatus() === "impossible") this.#failUnavailable(placement);
    else if (!local.isReplica && !canStoreHints(ring)) {
      const message = `node ${self} is leaving and no longer stores hints`;
      this.#fail(failed("NOT_READY", `${message}; retry on another node`));
    } else {
      // An owner that is down, or a stored hint, may deliver a duplicate write much later. In that
      // case, the store must keep the key's operation IDs longer to detect the duplicate.
      this.#writeLocally(now, local.hintFor, placement.isAnyOwnerDown || local.hintFor.length > 0);
    }
    return now + Math.min(timeoutCheckIntervalMs, deadlineMs);
  }

  receive(now: Millis, from: NodeId, message: ReplicaMessage): void {
    if (message.kind !== "write-reply" || this.isDone) return;
    const { outcome, failure = "" } = message;
    const refusal = outcome === "stored" ? undefined : `${outcome} ${failure}`.trimEnd();
    if (refusal !== undefined)
      this.#replicaErrors += `, the write failed on node ${from} with ${failure || outcome}`;
    if (failure === "DISK_FULL") this.#fullNodes = [...this.#fullNodes, from];
    this.#replicas?.acknowledge(now, from, refusal);
    this.#remoteReplicas?.acknowledge(now, from, refusal);
    this.#checkQuorum(now);
    this.#leaveBacklog(from);
  }

  onTimer(now: Millis): Millis {
    const { replicaTimeoutMs } = this.deps.tuning;
    const { deadlineMs } = this.command;
    this.#replicas?.checkTimeouts(now, Math.min(replicaTimeoutMs, deadlineMs / 2));
    this.#remoteReplicas?.checkTimeouts(now);
    this.#checkQuorum(now);
    if (!this.isAnswered && now - this.startedAt >= deadlineMs) {
      this.#failWithTimeout(`within ${deadlineMs} ms`);
    }
    if (this.isAnswered && (this.#replicas?.waitedMs(now) ?? 0) >= this.#hintAfterMs(now)) {
      this.#replicas?.convertPendingToHints(now);
      this.#checkQuorum(now);
    }
    return now + timeoutCheckIntervalMs;
  }

  onHintOutcome(now: Millis): void {
    this.#checkQuorum(now);
  }

  override finishEarly(now: Millis): void {
    if (!this.isAnswered || this.isDone) return;
    this.#replicas?.convertPendingToHints(now);
    this.#remoteReplicas?.convertPendingToHints(now);
    this.end();
  }

  #writeLocally(now: Millis, targets: readonly NodeId[], isOwnerDown: boolean): void {
    const { key, context = emptyContext, operation, value, olderSiblings } = this.command;
    const ttlMs = this.command.ttlMs ?? this.#defaults.ttlMs;
    const wallTime = this.deps.wallTime(now);
    const expiresAt = this.command.expiresAt ?? (ttlMs === 0 ? 0 : Math.ceil(wallTime + ttlMs));
    // In a last-write-wins bucket, a write without a context replaces all siblings, unless it is a
    // retry. If write B overwrote the first attempt of write A, and A's retry then overwrote B,
    // both values would be lost.
    const isFirstBlindWrite = this.command.context === undefined && !operation.retried;
    const isLww = this.#defaults.resolver === "lww";
    const replacesAll = isFirstBlindWrite && isLww && !olderSiblings?.length;
    // Of a multi-value put, only the oldest value makes room, so that the others are all kept.
    const dropsLosers = isLww && !olderSiblings?.length;
    const time = Math.floor(wallTime);
    const writtenAt = Math.min(this.command.writtenAt ?? time, time);
    const change = {
      operation,
      time,
      writtenAt,
      expiresAt,
      value,
      isOwnerDown,
      replacesAll,
      dropsLosers,
    };
    const olderChanges = olderSiblings && olderSiblingChanges(change, olderSiblings, isLww);
    this.deps.effects.store(
      {
        kind: "write",
        key,
        context,
        change,
        olderChanges,
        targets,
        siblingsMax: isLww ? Number.POSITIVE_INFINITY : siblingsMax,
        siblingBytesMax: isLww ? Number.POSITIVE_INFINITY : siblingBytesMax,
      },
      (outcome, at) => {
        this.#onStoreOutcome(at, outcome);
        if (outcome.kind === "written") return;
        this.deps.backlogs.onAcknowledged(at, this.deps.self);
        this.#leaveBacklog(this.deps.self);
      },
    );
  }

  /** Called twice for a successful local write: with `written`, then with `durable`. */
  #onStoreOutcome(now: Millis, outcome: StoreOutcome): void {
    const replicas = this.#replicas;
    if (this.isDone || replicas === undefined) return;
    if (outcome.kind === "written") {
      const action = outcome.isDuplicate ? "duplicate operation: resends" : "sends";
      this.#trace?.add(now, this.deps.self, `${action} the version`);
      if (replicas.payload !== undefined) return;
      this.#context = outcome.context;
      this.#mayBeStoredLocally = outcome.isDuplicate;
      replicas.send(now, outcome);
      this.#remoteReplicas?.send(now, outcome);
    } else if (outcome.kind === "durable") {
      replicas.acknowledge(now, this.deps.self, undefined);
    } else if (outcome.kind === "too-many-siblings") {
      const problem = `key would have ${outcome.siblings} siblings (${outcome.bytes} bytes)`;
      const reason = `${problem}, limit ${siblingsMax} siblings or ${siblingBytesMax} bytes`;
      const remedy = "overwrite with set(), pass the context of a read, or use an lww bucket";
      this.#fail(failed("TOO_MANY_SIBLINGS", `${reason}; ${remedy}`));
      return;
    } else if (outcome.kind === "failed") {
      const { code, message, applied } = outcome;
      if (replicas.payload !== undefined) {
        this.#replicaErrors += `, the write failed on node ${this.deps.self} with ${code}`;
        if (code === "DISK_FULL") this.#fullNodes = [...this.#fullNodes, this.deps.self];
        if (applied !== "no") this.#mayBeStoredLocally = true;
        replicas.markFailed(replicas.localWrite);
      } else {
        this.#fail(failed(code, message, { applied }));
        return;
      }
    }
    this.#checkQuorum(now);
  }

  #checkQuorum(now: Millis): void {
    const replicas = this.#replicas;
    if (replicas === undefined || this.isDone) return;
    if (!this.isAnswered) {
      if (this.isStrict || replicas.isMoving) replicas.reroute();
      const verdict = replicas.quorumStatus();
      if (verdict === "met") this.#succeed(now, replicas);
      else if (verdict === "impossible") this.#failWithoutQuorum(replicas);
    }
    const hasPendingAcks =
      replicas.hasPendingAcks() || (this.#remoteReplicas?.hasPendingAcks() ?? false);
    if (this.isAnswered && !hasPendingAcks) this.end();
  }

  #succeed(now: Millis, replicas: WriteReplicas): void {
    const acks = replicas.ackCount();
    this.#trace?.add(now, this.deps.self, `answers after ${acks} acks`);
    const trace = this.#trace?.text();
    const { backlogs, self } = this.deps;
    const result: Result = { kind: "stored", context: this.#context, fastest: self, acks, trace };
    const lagging: NodeId[] = [];
    let overrun: NodeId | undefined;
    for (const { node, state } of replicas.writes) {
      if (state !== "waiting") continue;
      lagging.push(node);
      if (backlogs.isOverrun(now, node)) overrun = node;
      backlogs.add(node, backlogWeightOf(this.command.value));
    }
    this.#laggingNodes = lagging;
    if (overrun === undefined) this.reply(result);
    else this.reply(result, () => this.#holdResult(now, overrun, result));
  }

  #holdResult(now: Millis, node: NodeId, result: Result): void {
    const remainingMs = this.startedAt + this.command.deadlineMs - now;
    this.deps.effects.notice({ kind: "back-pressure", node });
    this.deps.backlogs.hold(now, node, remainingMs, () => this.answer(result));
  }

  /** Waits longer during back-pressure: the replica is slow but alive, and hints add load. */
  #hintAfterMs(now: Millis): Millis {
    const { backlogs, self, tuning } = this.deps;
    const isAwaited = (node: NodeId): boolean => node !== self && backlogs.isOverrun(now, node);
    return this.#laggingNodes.some(isAwaited) ? tuning.writeStallMsMax : tuning.hintAfterMs;
  }

  #leaveBacklog(node: NodeId): void {
    const lagging = this.#laggingNodes;
    if (!lagging.includes(node)) return;
    this.#laggingNodes = lagging.length === 1 ? noNodes : lagging.filter((other) => other !== node);
    this.deps.backlogs.remove(node, backlogWeightOf(this.command.value));
  }

  /** The local write stays in its backlog until the store reports, which can be after the end. */
  protected override end(): void {
    super.end();
    for (const node of this.#laggingNodes) if (node !== this.deps.self) this.#leaveBacklog(node);
  }

  /** Replies with DISK_FULL if every replica refuses for that reason, so it may wait for more replies. */
  #failWithoutQuorum(replicas: WriteReplicas): void {
    const { writes } = replicas;
    const finished = writes.filter(({ state }) => state !== "waiting");
    if (finished.length === 0 || !finished.every(({ node }) => this.#fullNodes.includes(node))) {
      this.#failWithTimeout("and no other replica can be reached");
      return;
    }
    if (finished.length < writes.length || replicas.hasPendingHints) return;
    const mayBeApplied =
      this.#mayBeStoredLocally ||
      replicas.mayHaveStoredHint ||
      this.#remoteReplicas !== undefined ||
      // A pending owner may get the write again after it has refused the first copy.
      replicas.isMoving ||
      // A node that stores several records for the write reports only the first failure.
      writes.some((write) => targetsOf(write).length > 1);
    const nodes = writes.map(({ node }) => `node ${node}`).join(", ");
    const message = `the disk is full on every replica (${nodes}); free up space or delete keys`;
    this.reply(failed("DISK_FULL", message, { applied: mayBeApplied ? "maybe" : "no" }));
  }

  /** Replies with WRITE_TIMEOUT. Replication continues, so the write may still take effect. */
  #failWithTimeout(reason: string): void {
    const shortfall = this.#replicas?.describeShortfall();
    const message = `${shortfall} ${reason}${this.#replicaErrors}; the write may still be applied`;
    this.reply(failed("WRITE_TIMEOUT", message, { applied: "maybe" }));
  }

  #failUnavailable(placement: WritePlacement): void {
    const { currentOwners, pendingOwners } = placement;
    const { liveness } = this.deps;
    const dead = unionOf(currentOwners, pendingOwners).filter((node) => !liveness.isLive(node));
    const details =
      dead.length === 0 ? "" : ` (down: ${dead.map((node) => `node ${node}`).join(", ")})`;
    const kind = this.command.strict ? "owners" : "replicas";
    const live = placement.writes.filter(({ ownerSets }) => ownerSets !== 0).length;
    const message = `w=${this.#writeQuorum}, but only ${live} of the key's ${kind} can be reached${details}`;
    this.#fail(failed("QUORUM_UNAVAILABLE", message));
  }

  /** Ends a write that was never replicated. Replies unless the request already timed out. */
  #fail(result: Result): void {
    if (!this.isAnswered) this.reply(result);
    this.end();
  }

  protected override reply(result: Result, send?: ResultCallback): void {
    this.#replicas?.stopUsingFallbacks();
    super.reply(result, send);
  }
}

/**
 * Builds the changes for the older siblings of a multi-value put. Each operation ID is derived from
 * the request's ID, so that a retry applies once. Write times are 1 ms apart, so that
 * last-write-wins keeps the siblings' order.
 */
function olderSiblingChanges(
  newest: Change,
  siblings: readonly ExpiringValue[],
  isLww: boolean,
): Change[] {
  const { at, nonce, retried } = newest.operation;
  return siblings.map(({ value, expiresAt }, i) => {
    const age = siblings.length - i;
    const operation = { at, nonce: (nonce + age) >>> 0, retried };
    const writtenAt = Math.max(0, (newest.writtenAt ?? newest.time) - age);
    const dropsLosers = isLww && i === 0;
    return {
      ...newest,
      operation,
      time: newest.time - age,
      writtenAt,
      value,
      expiresAt,
      dropsLosers,
    };
  });
}

function describePlacement(placement: WritePlacement): string {
  const { currentOwners, writes, localHintTargets, options } = placement;
  const fallbacks = writes.filter(({ hintFor }) => hintFor.length > 0);
  const lines = [`partition ${options.partition}, owners ${currentOwners.join(" ")}`];
  for (const { node, hintFor } of fallbacks)
    lines.push(`${node} is the fallback for ${hintFor.join(" ")}`);
  if (localHintTargets.length > 0) lines.push(`local hints for ${localHintTargets.join(" ")}`);
  return lines.join(", ");
}
