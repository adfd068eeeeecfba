/**
 * Coordinates one page of a listing. It queries owners until each partition of the page has a quorum
 * of replies. Fallback nodes are not queried, because they have only hints. The page starts again if
 * the owners change, or if its bucket becomes consistent.
 *
 * While a partition moves, a page of a consistent bucket also needs replies from a majority of the
 * pending owners, none from a newer epoch. They show that those owners have not taken over yet.
 */

import { damagedOwners } from "../../model/base/damage.ts";
import type { ClusterCode } from "../../model/base/error-codes.ts";
import { type Failed, failed, storageReasonOf } from "../../model/base/failure.ts";
import type { Millis, NodeId, Partition } from "../../model/base/ids.ts";
import type { Key } from "../../model/base/key.ts";
import { deadlineMsMin } from "../../model/base/limits.ts";
import type { PageCount } from "../../model/base/page-count.ts";
import { notReadyRetryMs } from "../../model/base/timeouts.ts";
import { bucketPending } from "../../model/ring/bucket-changes.ts";
import { isSameSet } from "../../model/ring/check-ring.ts";
import { consistentBucketsOf, majorityOf } from "../../model/ring/consistent-buckets.ts";
import { bucketQuorumsOf } from "../../model/ring/move-rule.ts";
import type { RingView } from "../../model/ring/ring.ts";
import type { CommandOf, Result, ResultCallback } from "../../protocol/commands.ts";
import type { ReplicaMessage } from "../../protocol/messages.ts";
import { downNodesNote } from "../requests/outages.ts";
import {
  lacksReplica,
  PendingCommand,
  replicaTimeoutOf,
  timeoutCheckIntervalMs,
} from "../requests/pending-request.ts";
import { RemoteWait, type WaitSample } from "../requests/waits.ts";
import type { MergedPage, ReplicaPage } from "./merge-pages.ts";
import { readUnconfirmedEntries } from "./unconfirmed-entries.ts";

export interface ListingQuorum {
  readonly owners: readonly NodeId[];
  readonly size: number;
  /** Set for a consistent bucket: its pending owners, or none if the partition is not moving. */
  readonly pendingOwners?: readonly NodeId[];
}

/**
 * An ordinary bucket is listed from r local owners. A consistent one needs a majority in its `home`,
 * because the other data centres may lack acknowledged writes.
 */
export function listingQuorumOf(
  ring: RingView,
  partition: Partition,
  r: number | "majority",
  home: string | undefined,
): ListingQuorum {
  if (home === undefined) {
    const owners = ring.localOwners(partition);
    return { owners, size: r === "majority" ? majorityOf(owners) : Math.min(r, owners.length) };
  }
  const { owners, pending } = bucketQuorumsOf(ring, partition, home);
  return { owners, size: majorityOf(owners), pendingOwners: pending[0] ?? [] };
}

/** An owner, and the partitions of the page that it owns. */
export interface PageSource {
  readonly node: NodeId;
  readonly partitions: readonly Partition[];
}

export interface PagePlan {
  /** The live owners, in the order in which to query them. */
  readonly sources: readonly PageSource[];
  /** The replies that each partition needs, indexed by partition. */
  readonly quorums: readonly ListingQuorum[];
}

export interface PageReply {
  /** Undefined if the replica failed. */
  readonly page: ReplicaPage | undefined;
  readonly failure: string | undefined;
  /** Partitions that do not count towards a quorum, because the replica may lack their keys. */
  readonly excluded: readonly Partition[];
  /** True if the replica is starting, so that a later reply may count for more partitions. */
  readonly isStarting: boolean;
  /** True if the replica may have tombstones that the page lacks (unindexed-deletes.ts). */
  readonly omitsDeletes?: boolean | undefined;
  /** Rises when the replica removes tombstones. */
  readonly gcRounds?: number | undefined;
  /** For a row read whose replies count as those of a get. */
  readonly isCatchingUp?: boolean | undefined;
  readonly isDiskFull?: boolean | undefined;
  /** The count of a page whose entries were not sent (range-count.ts). */
  readonly counted?: PageCount | undefined;
}

/** A request to one owner. */
export interface PageQuery extends PageSource {
  /** Set while the owner is asked for keys that its earlier reply lacks. The request then has no reply. */
  lookup: { readonly keys: readonly Key[]; readonly earlier: PageReply } | undefined;
  sentAt: Millis;
  isUnresponsive: boolean;
  reply: PageReply | undefined;
  /** Set once the wait for the reply has been sampled. */
  wait?: RemoteWait | undefined;
}

/** What a request derives from the quorums of its plan. */
interface Demand {
  readonly sizes: readonly number[];
  readonly isStrict: boolean;
  /** The pending owners of each partition that moves. */
  readonly moves: readonly (readonly NodeId[])[];
}

const noDemand: Demand = { sizes: [], isStrict: false, moves: [] };
/** The pages of one ring share their quorums, which saves each page several passes over all partitions. */
const demandsByQuorums = new WeakMap<PagePlan["quorums"], Demand>();

/** A replica that does not reply is queried up to this many times before the deadline. */
const requestsPerReplicaMax = 3;

export abstract class PendingPage<C extends CommandOf<"scan" | "range">> extends PendingCommand<C> {
  /** Names the request in the error for a missing quorum. Default: a listing of every partition. */
  protected readonly subject: string | undefined = undefined;
  protected readonly queries: PageQuery[] = [];
  readonly #repliedNodes = new Set<NodeId>();
  #plan: PagePlan = { sources: [], quorums: [] };
  #demand: Demand = noDemand;
  /** The ring of the plan. */
  #ring: RingView | undefined;

  /** False if the command's `r` does not decide the quorums of ordinary buckets. */
  protected abstract readonly takesQuorum: boolean;
  protected abstract plan(): PagePlan;
  protected abstract requestFor(query: PageQuery): ReplicaMessage;
  /** Returns undefined if the message is not a reply to `requestFor`. */
  protected abstract replyOf(message: ReplicaMessage, query: PageQuery): PageReply | undefined;
  protected abstract merge(pages: readonly ReplicaPage[], wallTime: Millis): MergedPage;
  /** Returns, for each answered query, the keys whose records the merge still needs from that owner. */
  protected keysToLookUp?(queries: readonly PageQuery[]): readonly (readonly Key[])[];
  /** Called with the merged page that decides the result, and with the live owners. */
  protected onMerged?(page: MergedPage, sources: readonly PageSource[], now: Millis): void;
  /** May end a request that still lacks a quorum, before its deadline. */
  protected earlyFailure?(replies: readonly PageReply[], waitedMs: Millis): Failed | undefined;

  start(now: Millis): Millis {
    this.startedAt = now;
    this.#ring = this.deps.ring();
    this.#plan = this.plan();
    this.#demand = demandOf(this.#plan.quorums);
    this.isStrict = this.#demand.isStrict;
    const missing = this.#demand.sizes.slice();
    for (const { partitions } of this.#plan.sources) subtract(missing, partitions);
    if (missing.some(isPositive)) this.failQuorum("QUORUM_UNAVAILABLE", "can be reached", missing);
    else this.checkQuorum(now);
    return now + Math.min(timeoutCheckIntervalMs, this.command.deadlineMs);
  }

  receive(now: Millis, from: NodeId, message: ReplicaMessage): void {
    const query = this.queries.find(({ node }) => node === from);
    if (this.isDone || query === undefined || query.reply !== undefined) return;
    // At its deadline, a page of an outdated ring is not restarted, and must not complete either.
    const needsCurrentRing = this.isStrict || this.#hasBecomeConsistent;
    if (needsCurrentRing && (this.#restartIfMoved(now) || this.#ring !== this.deps.ring())) return;
    // As for a get, the sender may be a former owner. Its reply would make a sloppy row read degraded.
    if (lacksReplica(message) && this.#restartIfMoved(now)) return;
    const reply = this.replyOf(message, query);
    if (reply === undefined) return;
    if ("waited" in message) query.wait?.onReply(message.waited, now - query.sentAt);
    query.wait = undefined;
    // GC may have removed the tombstone of a value that another replica's older page still has.
    if (query.lookup !== undefined && query.lookup.earlier.gcRounds !== reply.gcRounds) {
      this.restart(now);
      return;
    }
    query.reply = reply;
    query.lookup = undefined;
    this.#repliedNodes.add(from);
    this.checkQuorum(now);
  }

  onTimer(now: Millis): Millis {
    const { deadlineMs } = this.command;
    if (this.#restartIfMoved(now)) return now;
    // The deadline has passed, and a sloppy row read would answer from the replies that it has.
    if (this.#hasBecomeConsistent) {
      this.reply(bucketPending(this.command.bucket));
      return now;
    }
    for (const query of this.queries) this.#checkTimeout(now, query);
    this.checkQuorum(now);
    if (!this.isDone && this.deps.loop.hasExpired(now, this.startedAt + deadlineMs))
      this.onDeadline(now);
    return Math.min(now + timeoutCheckIntervalMs, this.startedAt + deadlineMs);
  }

  override sampleWaits(sample: WaitSample): void {
    const awaited = this.queries.filter(({ reply }) => reply?.isStarting ?? true);
    for (const query of awaited) query.wait ??= new RemoteWait("replica", query.node);
    sample.set(
      this.command,
      awaited.map(({ wait }) => wait!),
    );
  }

  protected onDeadline(_now: Millis): void {
    this.failQuorum("READ_TIMEOUT", `answered within ${this.command.deadlineMs} ms`);
  }

  /** Returns true if `earlyFailure` has ended the request. */
  protected failEarly(now: Millis): boolean {
    const replies = this.queries.map(({ reply }) => reply).filter((one) => one !== undefined);
    const failure = this.earlyFailure?.(replies, now - this.startedAt);
    if (failure !== undefined) this.reply(failure);
    return failure !== undefined;
  }

  protected override reply(result: Result): void {
    super.reply(result);
    this.end();
  }

  /** Called with the owners that have sent a page, once they are a quorum of every partition. */
  protected onQuorum(now: Millis, owners: readonly PageQuery[]): void {
    if (this.#startLookups(now, owners)) return;
    const pages = owners.map(({ reply }) => reply!.page!);
    const page = this.mergeReplies(now, pages);
    // Unlike a read of each key, another page confirms a write without needing disk space.
    if (!page.lacksCopies || !this.#queryAllOwners(now)) this.#finish(now, page);
  }

  /** A value that a read has reported as expired stays so, even if the disk refused its tombstone. */
  protected mergeReplies(now: Millis, pages: readonly ReplicaPage[]): MergedPage {
    const { dueExpiries } = this.deps.leader;
    const withExpiries = (page: ReplicaPage): ReplicaPage => {
      if (!page.entries.some(({ key }) => dueExpiries.has(key))) return page;
      const entries = page.entries.map(({ key, versions }) => ({
        key,
        versions: dueExpiries.apply(key, versions),
      }));
      return { ...page, entries };
    };
    return this.merge(pages.map(withExpiries), this.deps.wallTime(now));
  }

  /** The number of pages that each partition has, indexed by partition. */
  protected replyCounts(): number[] {
    const { quorums } = this.#plan;
    return this.#missingReplies().map((missing, partition) => quorums[partition]!.size - missing);
  }

  #restartIfMoved(now: Millis): boolean {
    const [before, ring] = [this.#ring, this.deps.ring()];
    if (before === ring) return false;
    const isSame = (owners: readonly NodeId[], partition: Partition): boolean =>
      isSameSet(owners, ring.owners(partition)) &&
      (!this.isStrict ||
        isSameSet(before?.pendingOwners(partition) ?? [], ring.pendingOwners(partition) ?? []));
    if (before?.state.owners.every(isSame) && !this.#hasBecomeConsistent) {
      this.#ring = ring;
      return false;
    }
    return this.restart(now);
  }

  /** True if the plan has the quorums of an ordinary bucket, but the current ring has a consistent one. */
  get #hasBecomeConsistent(): boolean {
    const [before, ring] = [this.#ring, this.deps.ring()];
    if (before === undefined || before === ring) return false;
    const { bucket } = this.command;
    return (
      consistentBucketsOf(ring.state).has(bucket) && !consistentBucketsOf(before.state).has(bucket)
    );
  }

  /** Returns false if the deadline has passed. The timer then fails the request. */
  protected restart(now: Millis, command: C = this.command): boolean {
    const deadlineMs = Math.floor(this.startedAt + this.command.deadlineMs - now);
    if (deadlineMs > 0) this.replaceWith(now, { ...command, deadlineMs }, this.answer);
    return deadlineMs > 0;
  }

  /** True if an owner refused a partition that it may have given up in a ring that is on its way. */
  get #mayHaveMoved(): boolean {
    const hasRefused = ({ reply }: PageQuery): boolean => (reply?.excluded.length ?? 0) > 0;
    return (
      this.#ring !== undefined && this.#ring.activeMoves.length > 0 && this.queries.some(hasRefused)
    );
  }

  #checkTimeout(now: Millis, query: PageQuery): void {
    const { deadlineMs } = this.command;
    const { peers, markers } = this.deps;
    const waitedMs = now - query.sentAt;
    const isLive = peers.isUp(query.node);
    if (query.reply !== undefined) {
      if (query.reply.isStarting && waitedMs >= notReadyRetryMs) this.#send(now, query);
    } else if (query.isUnresponsive) {
      // A restart or a closed connection may have dropped the request or its reply.
      const dueAt = query.sentAt + deadlineMs / requestsPerReplicaMax;
      if (isLive && markers.poll(now, query.node, "bulk", dueAt) === "cleared")
        this.#send(now, query);
    } else if (!isLive || waitedMs >= replicaTimeoutOf(this.deps, deadlineMs)) {
      if (isLive) peers.recordTimeout(query.node);
      query.isUnresponsive = true;
    }
  }

  protected checkQuorum(now: Millis): void {
    const missing = this.#missingReplies();
    this.#queryMoreOwners(now, missing.slice());
    if (!missing.some(isPositive)) {
      if (this.#unconfirmedMove !== undefined) return;
      const owners = this.queries.filter(
        ({ partitions, reply }) => partitions.length > 0 && reply?.page,
      );
      this.onQuorum(now, owners);
      return;
    }
    const isWaiting = this.queries.some(
      ({ reply, node }) => (reply?.isStarting ?? true) && this.deps.peers.isUp(node),
    );
    if (!this.failEarly(now) && !isWaiting && !this.#mayHaveMoved)
      this.failQuorum("QUORUM_UNAVAILABLE", "answered", missing);
  }

  /** Returns true if an owner was asked again. The new request has the timeouts and retries of a first one. */
  #startLookups(now: Millis, owners: readonly PageQuery[]): boolean {
    const missing = this.keysToLookUp?.(owners) ?? [];
    for (const [at, keys] of missing.entries()) {
      if (keys.length === 0) continue;
      const query = owners[at]!;
      query.lookup = { keys, earlier: query.reply! };
      query.isUnresponsive = false;
      this.#send(now, query);
    }
    return missing.some((keys) => keys.length > 0);
  }

  #finish(now: Millis, page: MergedPage): void {
    this.onMerged?.(page, this.#plan.sources, now);
    if (page.unconfirmedAt.length === 0) {
      this.reply({ kind: "page", entries: page.entries, next: page.next });
      return;
    }
    this.markAnswered();
    this.end();
    const { keysOnly = false, deadlineMs: timeoutMs } = this.command;
    const deadlineMs = Math.max(deadlineMsMin, Math.floor(this.startedAt + timeoutMs - now));
    const { table } = this.deps;
    const options = { keysOnly, deadlineMs };
    const read = (get: CommandOf<"get">, done: ResultCallback): void =>
      table.read(now, get, done, this.command);
    readUnconfirmedEntries(page, options, read, this.answer);
  }

  #isLate(node: NodeId): boolean {
    const { peers, load, self } = this.deps;
    return node === self ? load.hasSlowDisk : !peers.isWorthWaiting(node, "disk");
  }

  #isAwaited({ node, reply, isUnresponsive }: PageQuery): boolean {
    return reply === undefined && !isUnresponsive && !this.#isLate(node);
  }

  /** Returns true while another reply is expected. */
  #queryAllOwners(now: Millis): boolean {
    for (const { node, partitions } of this.#plan.sources)
      if (!this.queries.some((query) => query.node === node)) this.addQuery(now, node, partitions);
    return this.queries.some((query) => this.#isAwaited(query));
  }

  /** Queries owners until the replies that are expected would complete every quorum. */
  #queryMoreOwners(now: Millis, missing: number[]): void {
    for (const query of this.queries)
      if (this.#isAwaited(query)) subtract(missing, query.partitions);
    for (const { node, partitions } of this.#plan.sources) {
      if (this.queries.some((query) => query.node === node)) continue;
      if (!partitions.some((partition) => isPositive(missing[partition]))) continue;
      if (!this.#isLate(node)) subtract(missing, partitions);
      this.addQuery(now, node, partitions);
    }
    for (const node of this.#unconfirmedMove ?? []) {
      if (this.queries.some((query) => query.node === node)) continue;
      this.addQuery(now, node, this.#plan.sources.find((one) => one.node === node)?.partitions);
    }
  }

  protected addQuery(now: Millis, node: NodeId, partitions: readonly Partition[] = []): void {
    const query = {
      node,
      partitions,
      sentAt: now,
      isUnresponsive: false,
      reply: undefined,
      lookup: undefined,
      wait: undefined,
    };
    this.queries.push(query);
    this.#send(now, query);
  }

  /** The pending owners of a partition, if fewer than a majority of them have replied. */
  get #unconfirmedMove(): readonly NodeId[] | undefined {
    const hasReplied = (node: NodeId): boolean => this.#repliedNodes.has(node);
    return this.#demand.moves.find((nodes) => nodes.filter(hasReplied).length < majorityOf(nodes));
  }

  /** Returns the number of replies that each partition still needs. */
  #missingReplies(): number[] {
    const missing = this.#demand.sizes.slice();
    for (const { reply, partitions } of this.queries) {
      if (reply?.page === undefined) continue;
      const excluded = reply.excluded.length > 0 ? new Set(reply.excluded) : undefined;
      subtract(missing, excluded ? partitions.filter((one) => !excluded.has(one)) : partitions);
    }
    return missing;
  }

  #send(now: Millis, query: PageQuery): void {
    query.sentAt = now;
    query.reply = undefined;
    this.deps.effects.send(query.node, this.requestFor(query));
  }

  /** Reports the first partition that lacks a quorum. */
  protected failQuorum(
    code: ClusterCode,
    condition: string,
    missing = this.#missingReplies(),
  ): void {
    const partition = missing.findIndex(isPositive);
    if (partition < 0) {
      const pending = this.#unconfirmedMove?.join(", ");
      const problem =
        pending === undefined
          ? "a write is unconfirmed, and not all of its owners"
          : `a partition is moving to nodes ${pending}, and no majority of them`;
      const down = downNodesNote(this.deps.peers, this.#unconfirmedMove ?? []);
      this.reply(failed(code, `${problem} ${condition}${down}`));
      return;
    }
    const { owners, size: quorum } = this.#plan.quorums[partition]!;
    const isDamaged = (owner: NodeId): boolean =>
      this.queries.some(({ node, reply }) => node === owner && reply?.failure === "CORRUPTION");
    if (owners.length > 0 && owners.every(isDamaged)) {
      this.reply(damagedOwners(owners));
      return;
    }
    const failures = this.#describeMissingOwners(missing);
    const details = failures.length === 0 ? "" : ` (${failures.join(", ")})`;
    const got = quorum - missing[partition]!;
    const shortfall = `${got} of ${quorum} required owners ${condition}${details}`;
    const problem =
      this.subject === undefined
        ? `a listing needs every partition, and in one of them ${shortfall}`
        : `in ${this.subject}, ${shortfall}`;
    const remedy = code === "QUORUM_UNAVAILABLE" ? this.#remedyFor(missing) : undefined;
    const reason = storageReasonOf(this.queries.map(({ reply }) => reply?.failure));
    this.reply(failed(code, remedy === undefined ? problem : `${problem}; ${remedy}`, { reason }));
  }

  /** Says what is wrong with each owner of the partitions that lack a quorum. */
  #describeMissingOwners(missing: readonly number[]): string[] {
    const lacking = this.#plan.quorums.filter((_, partition) => isPositive(missing[partition]));
    const owners = new Set(lacking.flatMap(({ owners }) => owners).sort((a, b) => a - b));
    return [...owners].flatMap((node) => {
      const query = this.queries.find((one) => one.node === node);
      if (query?.reply?.failure !== undefined) return `node ${node}: ${query.reply.failure}`;
      if (query?.reply?.excluded.length) return `node ${node} has incomplete data`;
      if (query?.reply !== undefined) return [];
      if (!this.deps.peers.isUp(node)) return `node ${node} is down`;
      return query === undefined ? [] : `node ${node} did not answer`;
    });
  }

  /** Returns undefined if a quorum is missing that `r` does not decide. */
  #remedyFor(missing: readonly number[]): string | undefined {
    let reachedMin = Number.POSITIVE_INFINITY;
    for (const [partition, { size, pendingOwners }] of this.#plan.quorums.entries()) {
      if (!isPositive(missing[partition])) continue;
      if (pendingOwners !== undefined || !this.takesQuorum) return undefined;
      reachedMin = Math.min(reachedMin, size - missing[partition]!);
    }
    if (reachedMin === 0)
      return "a partition has no available owner, so no r can list its keys; start or reconnect its owners";
    return `list with r=${reachedMin}, which can miss recent writes`;
  }
}

function demandOf(quorums: PagePlan["quorums"]): Demand {
  const known = demandsByQuorums.get(quorums);
  if (known !== undefined) return known;
  const pending = quorums.map((one) => one.pendingOwners).filter((one) => one !== undefined);
  const demand = {
    sizes: quorums.map(({ size }) => size),
    isStrict: pending.length > 0,
    moves: pending.filter(({ length }) => length > 0),
  };
  // A plan of one partition is not shared.
  if (quorums.length > 1) demandsByQuorums.set(quorums, demand);
  return demand;
}

function subtract(missing: number[], partitions: readonly Partition[]): void {
  for (const partition of partitions) missing[partition]! -= 1;
}

function isPositive(count: number | undefined): boolean {
  return count !== undefined && count > 0;
}
