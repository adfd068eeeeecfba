/**
 * Coordinates one page of a partition scan by merging the pages of r owners. Fallback nodes are not
 * queried, because they have only hints.
 */

import { compare } from "../../../native-free-engine/base/bytes.ts";
import { failed } from "../base/failure.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import { hasOwnToken, type Key } from "../base/key.ts";
import type { Command, Result } from "../commands.ts";
import type { MessageOf, ReplicaMessage } from "../messages.ts";
import { mergerFor } from "../versions/lww-merge.ts";
import { type Entry, noVersions } from "../versions/versions.ts";
import { PendingCommand, requestDefaultsOf, timeoutCheckIntervalMs } from "./pending-request.ts";
import { readCandidatesOf } from "./placement.ts";
import { type VisibilityOptions, withoutHidden } from "./visible.ts";

export type ScanCommand = Command & {
  readonly kind: "scan";
  /** If set, the scan ignores `bucket` and covers all buckets. Never sent over the network. */
  readonly allBuckets?: true;
  /** If true, the scan needs every owner in every data centre. Never sent over the network. */
  readonly allOwners?: boolean;
};
type ListReply = MessageOf<"list-reply">;

/** Maximum keys per page. Replicas also limit a page's size in bytes. */
const pageKeysMax = 1_000;

interface ReplicaScan {
  readonly node: NodeId;
  sentAt: Millis;
  /** The replica replied NOT_READY and will be retried. */
  isStarting: boolean;
  isUnresponsive: boolean;
  reply: ListReply | undefined;
}

/** A replica that does not reply is queried up to this many times before the deadline. */
const requestsPerReplicaMax = 3;

export class PendingScan extends PendingCommand<ScanCommand> {
  readonly #scans: ReplicaScan[] = [];
  #owners: readonly NodeId[] = [];
  #nextOwnerIndex = 0;
  #quorumSize = 0;

  start(now: Millis): Millis {
    const { liveness } = this.deps;
    const { partition, deadlineMs } = this.command;
    const ring = this.deps.ring();
    this.startedAt = now;
    if (this.command.allOwners) {
      const owners = ring.owners(partition);
      this.#owners = owners.filter((node) => liveness.isLive(node));
      this.#quorumSize = owners.length;
    } else {
      this.#owners = readCandidatesOf({ ring, partition, liveness, strict: true }).nodes;
      this.#quorumSize = Math.min(this.#readQuorum(), ring.localOwners(partition).length);
    }
    if (this.#owners.length < this.#quorumSize)
      this.#failQuorum("QUORUM_UNAVAILABLE", "can be reached");
    while (!this.isDone && this.#nextOwnerIndex < this.#quorumSize) this.#queryNext(now);
    return now + Math.min(timeoutCheckIntervalMs, deadlineMs);
  }

  receive(now: Millis, from: NodeId, message: ReplicaMessage): void {
    if (message.kind !== "list-reply" || this.isDone) return;
    const scan = this.#scans.find(({ node }) => node === from);
    if (scan === undefined || scan.reply !== undefined) return;
    if (message.failure === "NOT_READY") scan.isStarting = true;
    else scan.reply = message;
    this.#checkQuorum(now);
  }

  onTimer(now: Millis): Millis {
    const { deadlineMs } = this.command;
    const { liveness, tuning } = this.deps;
    const timeoutMs = Math.min(tuning.replicaTimeoutMs, deadlineMs / 2);
    for (const scan of this.#scans) {
      if (scan.reply !== undefined) continue;
      if (scan.isUnresponsive) {
        // A restart or a full send queue may have dropped the request or its reply.
        const isResendDue = now - scan.sentAt > deadlineMs / requestsPerReplicaMax;
        if (isResendDue && liveness.isLive(scan.node)) this.#query(now, scan);
        continue;
      }
      if (scan.isStarting && now - scan.sentAt >= tuning.notReadyRetryMs) this.#query(now, scan);
      const isDead = !liveness.isLive(scan.node);
      if (!isDead && now - scan.sentAt < timeoutMs) continue;
      if (!isDead) liveness.recordTimeout(scan.node, now);
      scan.isUnresponsive = true;
    }
    this.#checkQuorum(now);
    if (now - this.startedAt >= deadlineMs) {
      this.#failQuorum("READ_TIMEOUT", `answered within ${deadlineMs} ms`);
    }
    return Math.min(now + timeoutCheckIntervalMs, this.startedAt + deadlineMs);
  }

  /** Returns the read quorum. A scan of all buckets needs the largest r of any bucket. */
  #readQuorum(): number {
    const { r } = requestDefaultsOf(this.deps, this.command.bucket);
    if (!this.command.allBuckets) return r;
    return Math.max(r, ...this.deps.ring().state.buckets.map((bucket) => bucket.r));
  }

  #checkQuorum(now: Millis): void {
    if (this.isDone) return;
    const counted = this.#scans.filter(({ reply }) => countsTowardsQuorum(reply)).length;
    if (counted >= this.#quorumSize) {
      const lists = this.#scans.flatMap(({ reply }) => (isSuccessfulReply(reply) ? [reply] : []));
      const { resolver } = requestDefaultsOf(this.deps, this.command.bucket);
      const resolverOf = this.command.allBuckets
        ? (bucket: string) => requestDefaultsOf(this.deps, bucket).resolver
        : undefined;
      const wallTime = this.deps.wallTime(now);
      const page = mergePages(lists, { ...this.command, now: wallTime, resolver, resolverOf });
      this.reply({ kind: "page", ...page });
      return;
    }
    let expected = this.#scans.filter((scan) => isReplyExpected(scan)).length;
    while (counted + expected < this.#quorumSize && this.#queryNext(now)) expected += 1;
    const isWaiting = this.#scans.some(
      ({ reply, node }) => reply === undefined && this.deps.liveness.isLive(node),
    );
    if (!isWaiting) this.#failQuorum("QUORUM_UNAVAILABLE", "answered");
  }

  #queryNext(now: Millis): boolean {
    const node = this.#owners[this.#nextOwnerIndex];
    if (node === undefined) return false;
    this.#nextOwnerIndex += 1;
    const scan = {
      node,
      sentAt: now,
      isStarting: false,
      isUnresponsive: false,
      reply: undefined,
    };
    this.#scans.push(scan);
    this.#query(now, scan);
    return true;
  }

  #query(now: Millis, scan: ReplicaScan): void {
    const { partition, after, bucket, prefix } = this.command;
    // The coordinator's bucket or prefix filter may discard most keys, so request a full page.
    const isFiltered = prefix.length > 0 || bucket !== "";
    const limit = isFiltered ? pageKeysMax : Math.min(this.command.limit, pageKeysMax);
    scan.sentAt = now;
    scan.isStarting = false;
    const request = this.id;
    this.deps.effects.send(scan.node, { kind: "list", request, partition, after, limit });
  }

  #failQuorum(code: string, condition: string): void {
    if (this.isDone) return;
    const counted = this.#scans.filter(({ reply }) => countsTowardsQuorum(reply)).length;
    const got = this.#scans.length === 0 ? this.#owners.length : counted;
    const failures = this.#scans.flatMap(({ node, reply }) =>
      reply?.failure === undefined ? [] : [`node ${node}: ${reply.failure}`],
    );
    const details = failures.length === 0 ? "" : ` (${failures.join(", ")})`;
    this.reply(
      failed(code, `${got} of ${this.#quorumSize} required owners ${condition}${details}`),
    );
  }

  protected override reply(result: Result): void {
    super.reply(result);
    this.end();
  }
}

/** True for a successful reply, unless the replica is rebuilding and may lack keys. */
function countsTowardsQuorum(reply: ListReply | undefined): boolean {
  return isSuccessfulReply(reply) && reply.replicaState !== "rebuilding";
}

function isSuccessfulReply(reply: ListReply | undefined): reply is ListReply {
  return reply !== undefined && reply.failure === undefined;
}

function isReplyExpected({ reply, isStarting, isUnresponsive }: ReplicaScan): boolean {
  return reply === undefined && !isStarting && !isUnresponsive;
}

export interface ReplicaPage {
  readonly entries: readonly Entry[];
  /** True if the page reaches the end of the partition. */
  readonly isEnd: boolean;
}

export interface MergePagesOptions extends VisibilityOptions {
  readonly bucket: string;
  readonly prefix: Uint8Array;
  readonly limit: number;
  readonly keysOnly?: boolean | undefined;
  /** Returns a bucket's resolver. If set, the `bucket` and `resolver` options are ignored. */
  readonly resolverOf?: ((bucket: string) => VisibilityOptions["resolver"]) | undefined;
}

export interface MergedPage {
  readonly entries: readonly Entry[];
  /** The next page starts after this key. Undefined at the end of the partition. */
  readonly next: Key | undefined;
}

/**
 * Merges the replicas' pages up to the last key that all of them cover. Beyond that key, a replica
 * may hold versions or tombstones that it has not sent yet.
 */
export function mergePages(lists: readonly ReplicaPage[], options: MergePagesOptions): MergedPage {
  const endKey = commonEndKey(lists);
  const all = lists.flatMap(({ entries }) => entries).sort((a, b) => compareKeys(a.key, b.key));
  const merged: Entry[] = [];
  let at = 0;
  let last: Key | undefined;
  while (at < all.length) {
    const first = all[at]!;
    if (endKey !== undefined && compareKeys(first.key, endKey) > 0) break;
    if (merged.length === options.limit) return { entries: merged, next: last };
    const resolver = options.resolverOf?.(first.key.bucket) ?? options.resolver;
    const merge = mergerFor(resolver === "lww", options.now);
    let { versions } = first;
    for (at += 1; at < all.length && compareKeys(all[at]!.key, first.key) === 0; at++) {
      versions = merge(versions, all[at]!.versions);
    }
    last = first.key;
    const visible = withoutHidden(versions, { now: options.now, resolver });
    if (
      visible.siblings.length > 0 &&
      matchesFilter(first.key, options) &&
      hasOwnToken(first.key)
    ) {
      merged.push({ key: first.key, versions: options.keysOnly ? noVersions : visible });
    }
  }
  return { entries: merged, next: endKey };
}

/** Returns the last key that all pages cover, or undefined if all reach the partition's end. */
function commonEndKey(lists: readonly ReplicaPage[]): Key | undefined {
  const lastKeys = lists.flatMap(({ entries, isEnd }) =>
    isEnd ? [] : (entries.at(-1)?.key ?? []),
  );
  return lastKeys.sort(compareKeys)[0];
}

function matchesFilter({ bucket, bytes }: Key, options: MergePagesOptions): boolean {
  if (options.resolverOf === undefined && bucket !== options.bucket) return false;
  if (bytes.length < options.prefix.length) return false;
  return options.prefix.every((byte, at) => bytes[at] === byte);
}

const encoder = new TextEncoder();

/** Orders keys as the store does: by token, then bucket, then key bytes. */
export function compareKeys(a: Key, b: Key): number {
  if (a.high !== b.high) return a.high - b.high;
  if (a.low !== b.low) return a.low - b.low;
  if (a.bucket !== b.bucket) {
    const [left, right] = [encoder.encode(a.bucket), encoder.encode(b.bucket)];
    return left.length - right.length || compare(left, right);
  }
  return compare(a.bytes, b.bytes);
}
