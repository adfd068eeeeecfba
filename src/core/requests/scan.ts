/**
 * Coordinates one page of a partition scan by merging the pages of r owners. Fallback nodes are not
 * queried, because they have only hints.
 */

import { failed } from "../base/failure.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import type { Key } from "../base/key.ts";
import type { Command, Result } from "../commands.ts";
import type { ReplicaMessage } from "../messages.ts";
import { type Entry, merge } from "../versions/versions.ts";
import { defaultsOf, PendingCommand, timeoutCheckIntervalMs } from "./pending-request.ts";
import { readersOf } from "./placement.ts";
import { type Seen, withoutHidden } from "./visible.ts";

export type ScanCommand = Command & {
  readonly kind: "scan";
  /** Ignore `bucket` and return keys of all buckets. Set by `scan-buckets`; never on the wire. */
  readonly allBuckets?: true;
};
type ListReply = ReplicaMessage & { readonly kind: "list-reply" };

/** Keys per page. Replicas also limit a page's size in bytes. */
const pageKeysMax = 1_000;

interface Lister {
  readonly node: NodeId;
  sentAt: Millis;
  /** The replica replied NOT_READY and will be retried. */
  isStarting: boolean;
  isGivenUp: boolean;
  reply: ListReply | undefined;
}

export class Scan extends PendingCommand<ScanCommand> {
  readonly #asked: Lister[] = [];
  #owners: readonly NodeId[] = [];
  #next = 0;
  #need = 0;

  start(now: Millis): Millis {
    const { liveness } = this.parts;
    const { partition, deadlineMs } = this.command;
    const ring = this.parts.ring();
    this.startedAt = now;
    this.#owners = readersOf({ ring, partition, liveness, strict: true }).nodes;
    this.#need = Math.min(this.#readQuorum(), ring.near(partition).length);
    if (this.#owners.length < this.#need) this.#giveUp("QUORUM_UNAVAILABLE", "can be reached");
    while (!this.isOver && this.#next < this.#need) this.#askNext(now);
    return now + Math.min(timeoutCheckIntervalMs, deadlineMs);
  }

  receive(now: Millis, from: NodeId, message: ReplicaMessage): void {
    if (message.kind !== "list-reply" || this.isOver) return;
    const lister = this.#asked.find(({ node }) => node === from);
    if (lister === undefined || lister.reply !== undefined) return;
    if (message.failure === "NOT_READY") lister.isStarting = true;
    else lister.reply = message;
    this.#settle(now);
  }

  wake(now: Millis): Millis {
    const { deadlineMs } = this.command;
    const { liveness, tuning } = this.parts;
    const patienceMs = Math.min(tuning.missAfterMs, deadlineMs / 2);
    for (const lister of this.#asked) {
      if (lister.reply !== undefined || lister.isGivenUp) continue;
      if (lister.isStarting && now - lister.sentAt >= tuning.startingMs) this.#ask(now, lister);
      const isDead = !liveness.isLive(lister.node);
      if (!isDead && now - lister.sentAt < patienceMs) continue;
      if (!isDead) liveness.recordTimeout(lister.node, now);
      lister.isGivenUp = true;
    }
    this.#settle(now);
    if (now - this.startedAt >= deadlineMs) {
      this.#giveUp("READ_TIMEOUT", `answered within ${deadlineMs} ms`);
    }
    return Math.min(now + timeoutCheckIntervalMs, this.startedAt + deadlineMs);
  }

  /** A scan of all buckets uses the largest r, so it sees writes to buckets with a low w. */
  #readQuorum(): number {
    const { r } = defaultsOf(this.parts, this.command.bucket);
    if (!this.command.allBuckets) return r;
    return Math.max(r, ...this.parts.ring().state.buckets.map((bucket) => bucket.r));
  }

  #settle(now: Millis): void {
    if (this.isOver) return;
    const counted = this.#asked.filter(({ reply }) => counts(reply)).length;
    if (counted >= this.#need) {
      const lists = this.#asked.flatMap(({ reply }) => (isUsable(reply) ? [reply] : []));
      const { resolver } = defaultsOf(this.parts, this.command.bucket);
      const resolverOf = this.command.allBuckets
        ? (bucket: string) => defaultsOf(this.parts, bucket).resolver
        : undefined;
      const page = pageOf(lists, { ...this.command, now, resolver, resolverOf });
      this.reply({ kind: "page", ...page });
      return;
    }
    let expected = this.#asked.filter((lister) => isExpected(lister)).length;
    while (counted + expected < this.#need && this.#askNext(now)) expected += 1;
    const isWaiting = this.#asked.some(
      ({ reply, node }) => reply === undefined && this.parts.liveness.isLive(node),
    );
    if (!isWaiting) this.#giveUp("QUORUM_UNAVAILABLE", "answered");
  }

  #askNext(now: Millis): boolean {
    const node = this.#owners[this.#next];
    if (node === undefined) return false;
    this.#next += 1;
    const lister = { node, sentAt: now, isStarting: false, isGivenUp: false, reply: undefined };
    this.#asked.push(lister);
    this.#ask(now, lister);
    return true;
  }

  #ask(now: Millis, lister: Lister): void {
    const { partition, after, bucket, prefix } = this.command;
    // A filter may discard most keys, so request the largest page.
    const isFiltered = prefix.length > 0 || bucket !== "";
    const limit = isFiltered ? pageKeysMax : Math.min(this.command.limit, pageKeysMax);
    lister.sentAt = now;
    lister.isStarting = false;
    const request = this.id;
    this.parts.out.send(lister.node, { kind: "list", request, partition, after, limit });
  }

  #giveUp(code: string, why: string): void {
    if (this.isOver) return;
    const got =
      this.#asked.length === 0
        ? this.#owners.length
        : this.#asked.filter(({ reply }) => counts(reply)).length;
    const failures = this.#asked.flatMap(({ node, reply }) =>
      reply?.failure === undefined ? [] : [`node ${node} ${reply.failure}`],
    );
    const whose = failures.length === 0 ? "" : ` (${failures.join(", ")})`;
    this.reply(failed(code, `${got} of ${this.#need} required owners ${why}${whose}`));
  }

  protected override reply(result: Result): void {
    super.reply(result);
    this.end();
  }
}

/** A rebuilding owner's entries are merged, but its page may be incomplete. */
function counts(reply: ListReply | undefined): boolean {
  return isUsable(reply) && reply.standing !== "rebuilding";
}

function isUsable(reply: ListReply | undefined): reply is ListReply {
  return reply !== undefined && reply.failure === undefined;
}

function isExpected({ reply, isStarting, isGivenUp }: Lister): boolean {
  return reply === undefined && !isStarting && !isGivenUp;
}

export interface Listed {
  readonly entries: readonly Entry[];
  readonly isEnd: boolean;
}

export interface PageWish extends Seen {
  readonly bucket: string;
  readonly prefix: Uint8Array;
  readonly limit: number;
  /** If set, the page covers all buckets, and this replaces `bucket` and `resolver`. */
  readonly resolverOf?: ((bucket: string) => Seen["resolver"]) | undefined;
}

export interface Page {
  readonly entries: readonly Entry[];
  readonly next: Key | undefined;
}

/**
 * Merges the replicas' pages up to the last key that all of them cover. Beyond that key, a replica
 * may hold versions or tombstones that it has not sent yet.
 */
export function pageOf(lists: readonly Listed[], wish: PageWish): Page {
  const reach = reachOf(lists);
  const all = lists.flatMap(({ entries }) => entries).sort((a, b) => compareKeys(a.key, b.key));
  const shown: Entry[] = [];
  let at = 0;
  let last: Key | undefined;
  while (at < all.length) {
    const first = all[at];
    if (first === undefined) break;
    if (reach !== undefined && compareKeys(first.key, reach) > 0) break;
    if (shown.length === wish.limit) return { entries: shown, next: last };
    let { versions } = first;
    for (at += 1; at < all.length; at++) {
      const twin = all[at];
      if (twin === undefined || compareKeys(twin.key, first.key) !== 0) break;
      versions = merge(versions, twin.versions);
    }
    last = first.key;
    const resolver = wish.resolverOf?.(first.key.bucket) ?? wish.resolver;
    const visible = withoutHidden(versions, { now: wish.now, resolver });
    if (visible.siblings.length > 0 && isWanted(first.key, wish)) {
      shown.push({ key: first.key, versions: visible });
    }
  }
  return { entries: shown, next: reach };
}

/** The smallest last key among pages that have a continuation. Undefined if none has one. */
function reachOf(lists: readonly Listed[]): Key | undefined {
  let reach: Key | undefined;
  for (const { entries, isEnd } of lists) {
    const last = entries.at(-1)?.key;
    if (isEnd || last === undefined) continue;
    if (reach === undefined || compareKeys(last, reach) < 0) reach = last;
  }
  return reach;
}

function isWanted({ bucket, bytes }: Key, wish: PageWish): boolean {
  if (wish.resolverOf === undefined && bucket !== wish.bucket) return false;
  if (bytes.length < wish.prefix.length) return false;
  return wish.prefix.every((byte, at) => bytes[at] === byte);
}

const encoder = new TextEncoder();

export function compareKeys(a: Key, b: Key): number {
  if (a.high !== b.high) return a.high - b.high;
  if (a.low !== b.low) return a.low - b.low;
  if (a.bucket !== b.bucket) {
    const [left, right] = [encoder.encode(a.bucket), encoder.encode(b.bucket)];
    return left.length - right.length || compareBytes(left, right);
  }
  return compareBytes(a.bytes, b.bytes);
}

function compareBytes(a: Uint8Array, b: Uint8Array): number {
  const shared = Math.min(a.length, b.length);
  for (let at = 0; at < shared; at++) {
    const difference = (a[at] ?? 0) - (b[at] ?? 0);
    if (difference !== 0) return difference;
  }
  return a.length - b.length;
}
