/**
 * The commands as the codec sends them. Each field of these types has an encoding. A client sends a
 * `ClientCommand`, and a node forwards a `ForwardedCommand` to another node. Only their writes differ.
 */

import type { Millis, Partition } from "../model/base/ids.ts";
import type { Key } from "../model/base/key.ts";
import type { KeyRange } from "../model/base/key-range.ts";
import type { SnapshotPlan } from "../model/base/snapshot.ts";
import type { Poll } from "../model/base/watch-poll.ts";
import type { KeyOperation } from "../model/updates/atomic.ts";
import type { Idempotency } from "../model/updates/idempotency.ts";
import type { RedisAtomic, RedisUpdate } from "../model/updates/redis-update.ts";
import type { WireStep } from "../model/updates/transaction-step.ts";
import type { Update } from "../model/updates/update.ts";
import type { Resolve, WriteId } from "../model/updates/write-id.ts";
import type { Operation } from "../model/versions/operations.ts";
import type { PutRole } from "../model/versions/sibling.ts";
import type { TtlRecordRead } from "../model/versions/ttl-records.ts";
import type { CausalContext, CounterBase } from "../model/versions/versions.ts";
import type { ViewRequest } from "./local-reads.ts";

export type WireCommand = WireRead | WirePut | WireUpdate | WireAtomic | WireAdmin;
export type ClientCommand = WireRead | ClientWriteCommand | WireAdmin;
export type ForwardedCommand = WireRead | ForwardedWriteCommand | WireAdmin;

type WireRead = WireGet | WireScan | WireRange | WireChanges;
export type ClientWriteCommand = PutRequest | ((WireUpdate | WireAtomic) & ClientTime);
export type ForwardedWriteCommand = ForwardedPut | ((WireUpdate | ForwardedAtomic) & ForwardTime);

export interface WireGet {
  readonly kind: "get";
  readonly key: Key;
  readonly r: number | undefined;
  readonly strict: boolean;
  readonly deadlineMs: number;
  readonly trace: boolean;
  /** Whether the result's context includes the GC watermark, which sessions need. */
  readonly watermark?: "wanted" | "unwanted" | undefined;
  /** The owner that applies the key's updates coordinates the read. */
  readonly atOwner?: true | undefined;
  /** Needs `atOwner` in an ordinary bucket. */
  readonly reservation?: Reservation | undefined;
  /** Makes an ordinary read ask every reachable owner in this data centre, and need a majority. */
  readonly watchDc?: string | undefined;
}

/** The fields that a put and an update share. */
interface KeyWriteFields {
  readonly key: Key;
  /**
   * Identifies the write across retries, so that it is applied only once. `retried` means that an
   * earlier attempt may be applied, which few updates allow.
   */
  readonly operation: Operation;
  /**
   * The call's earlier IDs under which an attempt may be stored. Set, even if empty, if the sender
   * takes a new ID when a node asks for one (core/requests/id-order.ts).
   */
  readonly earlierIds?: readonly Operation[] | undefined;
  /** The IDs of other calls that this write supersedes, whether or not it has read them. */
  readonly replaces?: readonly Operation[] | undefined;
  /** The reservation that this write uses and ends. */
  readonly reservationId?: number | undefined;
  /** Lets the sender resolve the outcome in a consistent bucket. Needs a send time. */
  readonly writeId?: WriteId | undefined;
  /** A consistent bucket ignores the quorum settings. */
  readonly w: number | undefined;
  readonly strict: boolean;
  readonly deadlineMs: number;
  readonly trace: boolean;
}

/** The fields that a put has in both wire forms. */
export interface WirePut extends KeyWriteFields {
  readonly kind: "put";
  /**
   * The causal context of the preceding read; undefined for a blind write. A node ignores this field
   * in a client's request, and uses the request's signed context.
   */
  readonly context: CausalContext | undefined;
  /** The value to store; undefined for a delete. */
  readonly value: Uint8Array | undefined;
  /** Time to live. 0 means no expiry, and undefined selects the bucket's TTL. */
  readonly ttlMs: number | undefined;
  /** Absolute expiry time, 0 for never. Overrides `ttlMs`. */
  readonly expiresAt?: Millis | undefined;
  /** More values to write atomically as siblings, oldest first. */
  readonly olderSiblings?: readonly ExpiringValue[] | undefined;
  /** Last-write-wins timestamp to store if it is in the past. */
  readonly writtenAt?: Millis | undefined;
  /** The call that wrote the value. An integer's default is `put` with a context, and `set` without. */
  readonly role?: PutRole | undefined;
  /** The call gave no TTL. The put repeats the expiry time that it read, or creates the key. */
  readonly followsExpiry?: true | undefined;
  /** The TTL record that the read returned. Counts only with `followsExpiry`. */
  readonly ttlRecord?: TtlRecordRead | undefined;
  /** Makes this put a set: the node reads the context with quorum `r`. */
  readonly readFirst?: { readonly r: number | undefined } | undefined;
}

/** A put as a client sends it. */
export interface PutRequest extends WirePut, ClientTime {}

/** A put as a node forwards it to an owner of the key. */
export interface ForwardedPut extends WirePut, ForwardTime {
  /** The totals of the counter that this put replaces. Set by the node that read the counter. */
  readonly counterBase?: CounterBase | undefined;
  /** `counterBase`, or its absence, follows from the read, so the store must not derive a base. */
  readonly hasExactBase?: true | undefined;
}

export interface ClientTime {
  /** The client's monotonic time when it sent this attempt. */
  readonly clientClock?: Millis | undefined;
}

interface ForwardTime {
  /** Set by the node that received the request. */
  readonly sent?: WireSendTime | undefined;
}

/** An estimate of when the caller sent a write, on the monotonic clock of the node that holds it. */
export interface WireSendTime {
  readonly at: Millis;
  /** After this time, the caller has stopped waiting. */
  readonly deadlineAt: Millis;
  readonly caller: WriteCaller;
}

/** An operation that the key's first usable owner applies. */
export interface WireUpdate extends KeyWriteFields {
  readonly kind: "update";
  readonly update: Update | RedisUpdate | WireStep | Resolve;
  readonly r: number | undefined;
}

/** Operations on keys of one consistent bucket, which apply together. */
interface WireAtomic extends Pick<KeyWriteFields, "operation" | "writeId" | "deadlineMs"> {
  readonly kind: "atomic";
  /** The smallest of the keys. Its leader coordinates with the fewest messages. */
  readonly key: Key;
  readonly operations: readonly KeyOperation[];
  /** For a batch of transactions, the number of operations of each. */
  readonly partSizes?: readonly number[] | undefined;
}

export interface ForwardedAtomic extends WireAtomic {
  /** Runs in place of `operations`, which are then one get for each key. */
  readonly redis?: RedisAtomic | undefined;
  /** Makes the result report an operation's error in `failures`. */
  readonly idempotency?: Idempotency | undefined;
}

/** The fields that a scan and a range share. */
interface PageFields {
  /** Asks the listener for each entry's `signedContext`. */
  readonly wantsContexts?: boolean | undefined;
  /** Asks the listener for the page's `count` instead of its entries. */
  readonly countOnly?: boolean | undefined;
  /** Replaces the read quorum of an ordinary bucket. */
  readonly r?: number | undefined;
  readonly deadlineMs: number;
}

/** One page of a partition, in token order. */
export interface WireScan extends PageFields {
  readonly kind: "scan";
  readonly partition: Partition;
  readonly after: Key | undefined;
  readonly limit: number;
  readonly bucket: string;
  readonly prefix: Uint8Array;
  /** Return entries without their versions. */
  readonly keysOnly?: boolean | undefined;
}

/** One page of a key range, in key order. */
export interface WireRange extends RangeQuery, PageFields {
  readonly kind: "range";
  /** Reads this snapshot. The page then includes the locks of transactions. */
  readonly snapshot?: SnapshotPlan | undefined;
  /** Keeps the pages of a sole member's consistent bucket at one instant. */
  readonly view?: ViewRequest | undefined;
  /** Makes a sole member read these keys of a consistent bucket. `range` is then empty (calls/lookup.ts). */
  readonly keys?: readonly Uint8Array[] | undefined;
  /** Lets a row read of an ordinary bucket use fallback nodes. The page may then be degraded. */
  readonly isSloppy?: boolean | undefined;
  /** Makes a row read count only owners, and also wait for the pending owners of a moving partition. */
  readonly strict?: boolean | undefined;
  /** Makes the listing ask a majority in this data centre, and include each key that may have a value. */
  readonly watchDc?: string | undefined;
}

/** Asks for the keys that have changed on one node. `deadlineMs` excludes the wait. */
export interface WireChanges extends Poll {
  readonly kind: "changes";
  readonly deadlineMs: number;
}

/** An admin command such as `status` or `repair`. Its arguments and result are JSON. */
export interface WireAdmin {
  readonly kind: "admin";
  readonly name: string;
  readonly arguments: string;
  readonly deadlineMs: number;
}

/** Asks the key's owner to delay other writes after a read (core/owner/reservations.ts). */
export interface Reservation {
  readonly id: number;
  /** Counts from the reply to the read. 0 cancels the reservation. */
  readonly durationMs: Millis;
  /** The time since the call began. The oldest call gets the next reservation. */
  readonly ageMs: Millis;
}

export interface RangeQuery {
  readonly bucket: string;
  readonly range: KeyRange;
  readonly reverse: boolean;
  readonly keysOnly: boolean;
  readonly limit: number;
}

/**
 * What the node that received a write knew about its caller:
 *
 * - `first`: a client that repeats the write if it is refused as late.
 * - `repeat`: such a client, after a refusal.
 * - `waiting`: any other caller that was still waiting, or a client with a backlog of writes.
 * - `unknown`: any other caller, which may have given up.
 */
export type WriteCaller = (typeof writeCallers)[number];

export const writeCallers = ["first", "repeat", "waiting", "unknown"] as const;

export interface ExpiringValue {
  readonly value: Uint8Array;
  /** Expiry time in Unix milliseconds, or 0 if the value never expires. */
  readonly expiresAt: Millis;
}
