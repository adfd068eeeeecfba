/**
 * The core's interface: a node consumes events and returns effects. It has no I/O or clock of its
 * own, so the same code runs in the server and in the simulator.
 */

import type { DamagedTable, ScrubAction, ScrubReport } from "../model/base/damage.ts";
import type { DiscardedValues } from "../model/base/discarded-values.ts";
import type { Failure } from "../model/base/failure.ts";
import type { HealthCause } from "../model/base/health.ts";
import type {
  Actor,
  CallerId,
  Hash,
  Millis,
  NodeId,
  Partition,
  RequestId,
  Ticket,
} from "../model/base/ids.ts";
import type { Key } from "../model/base/key.ts";
import type { PubSubCall } from "../model/base/pubsub-messages.ts";
import type { ScanFilter } from "../model/base/scan-filter.ts";
import type { StoredLock } from "../model/base/stuck-locks.ts";
import type { KeyName, UnmergedEntry } from "../model/base/unmerged-keys.ts";
import type { WaitCause } from "../model/base/wait-causes.ts";
import type { Changes, Poll } from "../model/base/watch-poll.ts";
import type { RingView } from "../model/ring/ring.ts";
import type { BucketResolver, RingState } from "../model/ring/ring-state.ts";
import type { Edit } from "../model/versions/edit.ts";
import type { WatermarkUpdate } from "../model/versions/gc-watermark.ts";
import type { CausalContext, Change, Dot, Entry, Versions } from "../model/versions/versions.ts";
import type { Command, CommandOf, KeyCommand, RangeQuery, Result } from "../protocol/commands.ts";
import type { ReportedExpiries } from "../protocol/local-reads.ts";
import type { DigestRange, KeyDigest, Message, ReplicaStatus } from "../protocol/messages.ts";
import type { RedisJob, RedisOutcome } from "../redis/run.ts";
import type { DiskSpace } from "./base/disk-space.ts";
import type { ExecutorEffect, ExecutorTask } from "./base/execution.ts";
import type { KeyCounts } from "./base/key-counts.ts";

/** An input to a node. `now` is monotonic; `NodeContext.wallTime` converts it to wall-clock time. */
export type Event = { readonly now: Millis } & EventBody;

type EventBody =
  /** `everyMs` is the delay until the next tick. `wallOffsetMs` is wall-clock time minus `now`. */
  | {
      readonly kind: "tick";
      readonly everyMs: Millis;
      readonly wallOffsetMs?: Millis;
      /** The process's CPU time that no earlier tick has reported. A tick that is on time may report 0. */
      readonly cpuMs?: Millis;
    }
  | {
      readonly kind: "message";
      readonly from: NodeId;
      /** The sender's epoch, from the frame header. Absent in a node's messages to itself. */
      readonly epoch?: number | undefined;
      readonly message: Message;
    }
  | {
      readonly kind: "request";
      readonly id: RequestId;
      readonly command: Command;
      /** Name of the authenticated principal. Undefined if authentication is disabled. */
      readonly by?: string | undefined;
      readonly caller?: CallerId | undefined;
    }
  /** Single-key requests that arrived together. Each gets its own `reply`. */
  | { readonly kind: "request-batch"; readonly requests: readonly BatchedRequest[] }
  | { readonly kind: "stored"; readonly ticket: Ticket; readonly outcome: StoreOutcome }
  | { readonly kind: "evaluated"; readonly ticket: Ticket; readonly outcome: RedisOutcome }
  | { readonly kind: "pubsub"; readonly call: PubSubCall }
  /** `result` is undefined if the executor has ended, or does not serve the task's bucket. */
  | { readonly kind: "executed"; readonly task: ExecutorTask; readonly result: Result | undefined }
  /** These two enclose one of the executor's commits. No two such commits overlap. */
  | { readonly kind: "commit-started" }
  | { readonly kind: "commit-ended"; readonly failure: Failure | undefined }
  /** The event-loop turn is ending. Follows a `schedule-flush` effect. */
  | { readonly kind: "flush" }
  /** The store found unreadable data in the partition. */
  | { readonly kind: "damage"; readonly partition: Partition }
  /** The advertised addresses of this node and of the peers that it is connected to. */
  | { readonly kind: "addresses"; readonly addresses: ReadonlyMap<NodeId, string> }
  /** The connection to a peer was established, or was reset, refused or closed. */
  | { readonly kind: "link"; readonly peer: NodeId; readonly up: boolean }
  /** The node is shutting down, and accepts no more work from peers in this role. */
  | { readonly kind: "drain"; readonly role: DrainRole };

export interface HintAddress {
  readonly key: Key;
  readonly target: NodeId;
}

interface NewlyTooLarge {
  /** The keys that this operation has added to the store's `unmergedKeys`. */
  readonly newlyTooLarge?: readonly Key[];
}

export interface BatchedRequest {
  readonly id: RequestId;
  readonly command: KeyCommand;
  readonly caller?: CallerId | undefined;
}

/**
 * Shutdown drains the coordinator before the replica, which its requests need. Before both, it may
 * drain the collector: a sole member then runs the GC rounds that need no wait, and keeps serving.
 */
export type DrainRole = "collector" | "coordinator" | "replica";

/** An output of a node. The caller must perform effects in order. */
export type Effect =
  | { readonly kind: "send"; readonly to: NodeId; readonly message: Message }
  | { readonly kind: "store"; readonly ticket: Ticket; readonly work: StoreWork }
  /** Runs Redis scripts outside the event loop. An `evaluated` event must follow. */
  | { readonly kind: "evaluate"; readonly ticket: Ticket; readonly job: RedisJob }
  | ExecutorEffect
  | { readonly kind: "reply"; readonly id: RequestId; readonly result: Result }
  /** Requests a `flush` event at the end of this event-loop turn, to start batched requests. */
  | { readonly kind: "schedule-flush" }
  /** The node has switched to a new ring: update peer addresses and notify clients. */
  | { readonly kind: "ring"; readonly state: RingState }
  /** Lists unreachable members and removed owners (`nodes`), and rebuilding or unhealthy members. Clients query all last. */
  | {
      readonly kind: "down";
      readonly nodes: readonly NodeId[];
      readonly rebuilding: readonly NodeId[];
    }
  | { readonly kind: "notice"; readonly notice: Notice };

/** Collects the effects of the current event. `store` never invokes its callback synchronously. */
export interface EffectSink {
  send(to: NodeId, message: Message): void;
  store(work: StoreWork, callback: (outcome: StoreOutcome, now: Millis) => void): void;
  notice(notice: Notice): void;
}

export interface ClientWrite {
  readonly key: Key;
  readonly context: CausalContext;
  readonly change: Change;
  /** Older siblings, written atomically with `change` and with the same causal context. */
  readonly olderChanges?: readonly Change[] | undefined;
  /** Merged with the stored versions before `change` is applied. */
  readonly kept?: Versions | undefined;
  /** Changes some siblings of `kept`. `change` then gives only the ID and the time. */
  readonly edit?: Edit | undefined;
  /** Whether `context` supersedes stored writes even if `change` is a duplicate. */
  readonly isCombined?: boolean | undefined;
  /** Whether a change without a counter base derives one from the siblings that it supersedes. */
  readonly derivesCounterBase?: boolean;
  /** Whether the caller wrote without a read. `context` then covers no counts. */
  readonly isBlind?: boolean;
  /** If not empty, the write is stored as hints for these nodes. */
  readonly targets: readonly NodeId[];
  /** The write is rejected if the key's sibling count or total size would exceed these limits. */
  readonly siblingsMax: number;
  readonly siblingBytesMax: number;
}

/** The versions of a key after a client write, which is not yet durable. */
export interface Written {
  readonly kind: "written";
  readonly versions: Versions;
  readonly context: CausalContext;
  readonly isDuplicate: boolean;
  readonly round: number;
}

/** An operation on the local store. A `write-batch` reports two outcomes; other kinds report one. */
export type StoreWork =
  /** Reads the versions of one or more keys. Outcome: `read-results`. */
  | { readonly kind: "read-batch"; readonly reads: readonly KeyRead[] }
  /**
   * Applies each client write as a new version. Outcomes: `write-results` when replication can
   * start, and again, with `isLast`, when the writes are durable.
   */
  | { readonly kind: "write-batch"; readonly writes: readonly ClientWrite[] }
  /** Merges a peer's entries into local data. Outcome: `merged` or `partly-merged`, once durable. */
  | ({
      readonly kind: "merge";
      readonly entries: readonly Entry[];
      readonly round: number;
      /** The GC round of each partition, if the entries are of several. Replaces `round`. */
      readonly rounds?: ReadonlyMap<Partition, number> | undefined;
      /** Set if the entries are a sorted key range that this node mostly lacks, which saves reads. */
      readonly isRange?: true;
      /** If the disk has less spare space than this, nothing is merged. Outcome: `no-spare-space`. */
      readonly spareBytesMin?: number;
    } & MergeRules)
  /** Like `merge`, but each write has its own GC round and result. Outcome: `replicated`. */
  | ({
      readonly kind: "replicate";
      readonly writes: readonly ReplicatedWrite[];
    } & MergeRules)
  /** Waits for the pending writes of the executor. Outcome: `durable`. */
  | { readonly kind: "await-commits" }
  /** Stores the entry as a hint for each target node. Outcome: `durable`. */
  | ({
      readonly kind: "store-hints";
      readonly targets: readonly NodeId[];
      readonly entry: Entry;
    } & MergeRules)
  /** Reads a batch of hints for one node. `bytes` is the desired batch size. Outcome: `hints`. */
  | {
      readonly kind: "read-hints";
      readonly target: NodeId;
      readonly after?: Key | undefined;
      /** The keys whose hints to leave out. */
      readonly skipped?: readonly Key[];
      readonly bytes: number;
      readonly limit?: number;
    }
  /** Deletes delivered hints, unless their digest has changed since they were read. */
  | {
      readonly kind: "drop-hints";
      readonly target: NodeId;
      readonly entries: readonly { readonly key: Key; readonly digest: Hash }[];
    }
  /** Counts the stored hints for each target node. Outcome: `counts`. */
  | { readonly kind: "count-hints" }
  /** Estimates disk usage and checks for a full disk. Outcome: `measured`. */
  | { readonly kind: "measure" }
  /** Starts a scrub of all tables, or reports its progress. Outcome: `scrubbed`. */
  | { readonly kind: "scrub"; readonly action: ScrubAction }
  /** Lists the named buckets with unexpired values in the partitions. Outcome: `buckets`. */
  | {
      readonly kind: "list-buckets";
      readonly partitions: readonly Partition[];
      readonly now: Millis;
    }
  /**
   * Waits for the bucket's earlier writes, then looks for an unexpired value in all hints or in the
   * data of the partitions. Outcome: `value-search`.
   */
  | {
      readonly kind: "find-value";
      readonly bucket: string;
      readonly place: "hints" | "data";
      readonly partitions: readonly Partition[];
      readonly now: Millis;
    }
  /**
   * Waits for the bucket's earlier writes, then counts and saves the ordinary values in all hints and in
   * the data of the partitions. `resolver` is the one that the bucket had. Outcome: `discarded`.
   */
  | {
      readonly kind: "find-discarded";
      readonly bucket: string;
      readonly resolver: BucketResolver;
      readonly partitions: readonly Partition[];
      readonly now: Millis;
    }
  /** Reports the keys and bytes of the partitions, without reading data. Outcome: `key-counts`. */
  | { readonly kind: "count-keys"; readonly partitions: readonly Partition[]; readonly now: Millis }
  /** Reads engine statistics, after starting a compaction if `compact`. Outcome: `storage`. */
  | { readonly kind: "storage"; readonly compact: boolean }
  /** Reads Merkle hashes: the root, its children, or the leaves of `parents`. Outcome: `tree`. */
  | {
      readonly kind: "tree";
      readonly partition: Partition;
      readonly level: "root" | "children" | "leaves";
      readonly parents: readonly number[];
    }
  /** Finds the non-empty Merkle leaves. Outcome: `occupied`. */
  | { readonly kind: "occupied"; readonly partition: Partition }
  /** Reads the key digests of the Merkle leaves: all of them, or one page. Outcome: `leaf`. */
  | {
      readonly kind: "leaf";
      readonly partition: Partition;
      readonly leaves: readonly number[];
      readonly page?: DigestRange | undefined;
    }
  /** Looks up entries by token. Outcome: `entries`. */
  | {
      readonly kind: "by-token";
      readonly partition: Partition;
      readonly tokens: readonly Hash[];
      readonly bytes: number;
    }
  /** Reads one page of a partition in token order. Outcome: `entries`. */
  | {
      readonly kind: "list";
      readonly partition: Partition;
      /** If set, the page has the keys of all these partitions, in key order, and no tombstones. */
      readonly partitions?: readonly Partition[] | undefined;
      readonly after: Key | undefined;
      readonly limit: number;
      readonly bytes: number;
      /** Set when a client is waiting. Such reads have priority over partition transfers. */
      readonly isAwaited?: boolean;
      /** Asks for `keyCount` in the outcome of a list without a filter. */
      readonly wantsKeyCount?: boolean;
      readonly filter?: ScanFilter | undefined;
    }
  /** Reads one page of a key range in key order, from the given partitions. Outcome: `entries`. */
  | {
      readonly kind: "range";
      readonly query: RangeQuery;
      /** The handle of the engine snapshot to read. Default: the current data. */
      readonly snapshot?: number | undefined;
      /** Set if only the number of keys is needed, up to `countMax`. The outcome may then be `live-keys`. */
      readonly liveKeys?: { readonly isConsistent: boolean; readonly countMax: number } | undefined;
      readonly partitions: readonly Partition[];
      /** Reads these keys instead of the key index. Each gets an entry, even if it has no record. */
      readonly keys?: readonly Key[] | undefined;
      /** The page may omit the keys that had expired by this time, and by the store's own clock. */
      readonly skipsExpiredAt?: Millis | undefined;
      /** Makes a row read list the hints for these nodes, instead of this node's own data. */
      readonly hintTargets?: readonly NodeId[] | undefined;
      /** A watch will omit the page's expired keys. The outcome then has `wallTime`. */
      readonly isForWatch?: boolean | undefined;
      readonly bytes: number;
    }
  /** Removes each key from the key index if its record is still this committed tombstone. Outcome: `durable`. */
  | { readonly kind: "unindex"; readonly tombstones: readonly Entry[] }
  /**
   * Reads the command's page from a view of a sole member. Outcome: `view-page`, or `no-view` if the store
   * never had the command's view, and may not open one.
   */
  | {
      readonly kind: "view-page";
      readonly command: CommandOf<"range">;
      readonly mayOpen: boolean;
      readonly keysMax: number;
      readonly reported?: ReportedExpiries | undefined;
    }
  /** Lets pages skip each expired key whose record still has this committed stamp. Outcome: `durable`. */
  | { readonly kind: "skip-expired"; readonly run: readonly Entry[] }
  /** Takes an engine snapshot, which has every durable write. Outcome: `snapshot`. */
  | { readonly kind: "open-snapshot"; readonly handle: number }
  /** Fails if the snapshot is closed, or should be to free disk space. Outcome: `durable`. */
  | { readonly kind: "check-snapshot"; readonly handle: number }
  | { readonly kind: "close-snapshot"; readonly handle: number }
  /** Reads the change log. The outcome, `changes`, may wait for a change or for `end-poll`. */
  | { readonly kind: "changes"; readonly poll: Poll; readonly ring: RingView }
  /** Answers the watch's waiting poll. Outcome: `durable`. */
  | { readonly kind: "end-poll"; readonly watch: string }
  /** Loads or saves node metadata, such as the ring. Outcome: `meta` or `durable`. */
  | { readonly kind: "load-meta"; readonly name: string }
  | { readonly kind: "save-meta"; readonly name: string; readonly bytes: Uint8Array }
  /** Gives future writes in the partition a new version vector actor ID. Outcome: `durable`. */
  | { readonly kind: "renew-actor"; readonly partition: Partition }
  /** Reads the tombstone GC state of each partition that has one. Outcome: `rounds`. */
  | { readonly kind: "read-gc-states" }
  /** Reads the partition's highest write counter per actor ID. Outcome: `actor-counters`. */
  | {
      readonly kind: "actor-counters";
      readonly partition: Partition;
      /** Reports only the current watermark's counter for an actor with a write at or after this time. */
      readonly writtenBefore?: Millis | undefined;
    }
  /** Checks if this node still stores hints or (unless `hintsOnly`) keys of the partition. */
  | {
      readonly kind: "stray-data";
      readonly partition: Partition;
      readonly hintsOnly: boolean;
      /** These hints do not count. The outcome has their actors in `unmergedActors`. */
      readonly ignoredHints?: readonly HintAddress[] | undefined;
    }
  /** Records that this store has every write that the GC round covers. Outcome: `durable`. */
  | { readonly kind: "promise-round"; readonly partition: Partition; readonly round: number }
  /** Saves a GC watermark and starts removing the tombstones below it. Outcome: `durable`. */
  | {
      readonly kind: "install-watermark";
      readonly partition: Partition;
      readonly watermark: WatermarkUpdate;
    }
  /** Reads the partition's GC watermark. Outcome: `watermark`. */
  | { readonly kind: "read-watermark"; readonly partition: Partition }
  /** Fixes a state with every durable write, until `checkpoint` or `close-snapshot`. Outcome: `durable`. */
  | { readonly kind: "pin-checkpoint"; readonly handle: number; readonly name: string }
  /** Copies the data directory, in the `held` state or else the current one. Outcome: `checkpointed`. */
  | {
      readonly kind: "checkpoint";
      readonly name: string;
      readonly held?: HeldCheckpoint | undefined;
    }
  /** Deletes a partition that this node no longer owns. Outcome: `durable`. */
  | { readonly kind: "drop-partition"; readonly partition: Partition };

/** The state that `pin-checkpoint` fixed under `handle`, in the hold with the ID `hold`. */
export interface HeldCheckpoint {
  readonly hold: number;
  readonly handle: number;
}

/** The state of the key index. `building` is its first build, which follows an upgrade. */
export type IndexState = "building" | "rebuilding" | "complete";

export interface MergeRules {
  /** The buckets whose keys merge by last-write-wins. `Node` adds them to each merging operation. */
  readonly lwwBuckets?: ReadonlySet<string>;
  /**
   * If set, the store keeps the ordinary values that a consistent record replaces, for `find-discarded`.
   * It keeps none of these buckets, whose values were already reported.
   */
  readonly keepsDiscardedExceptIn?: ReadonlySet<string>;
}

export type StoreWorkOf<K extends StoreWork["kind"]> = Extract<StoreWork, { kind: K }>;

export interface ReplicatedWrite extends Entry {
  /** The tombstone GC round that the sender has applied to the key's partition. */
  readonly round: number;
  /** Set by the leader of a consistent key. The write is rejected if GC has seen a higher ballot. */
  readonly ballot?: Actor;
}

/** A write of a `replicate` operation that must not be acknowledged. */
export interface RejectedWrite {
  /** Position in the operation's `writes`. */
  readonly index: number;
  /** `stale-round`: the sender missed a GC round, and the write has values deleted in that round. */
  readonly reason:
    | { readonly kind: "stale-round" }
    | { readonly kind: "fenced"; readonly ballot: Actor }
    | Failure;
}

/** The local tombstone GC state of one partition. */
export interface PartitionGcState {
  readonly partition: Partition;
  /** Number of the latest tombstone GC round that this store has applied, or 0 for none. */
  readonly round: number;
  /**
   * The last GC round for which this store confirmed that it has all data. If `promised < round`,
   * the store missed a round and may hold values that were deleted elsewhere.
   */
  readonly promised: number;
  /** Number of keys that GC could remove (tombstones) or shrink (keys with causal metadata). */
  readonly reapable: number;
  /** Number of deleted keys that still have a tombstone. */
  readonly tombstones: number;
  /** Earliest time at which GC could remove an expired sibling, or 0 for never. */
  readonly expiresFrom: Millis;
  /** The latest expiry time in the partition. */
  readonly expiresUntil?: Millis;
  /** The earliest time of a last write among the actors above the watermark. Set with tombstones. */
  readonly oldestActorWrittenAt?: Millis;
  /** Estimated size of the records that a sweep of the partition would read. */
  readonly sweepBytes?: number;
  /** True while the store rejects puts. */
  readonly isDiskFull?: boolean;
  /** Whether a key's version vector is long enough to be pruned. */
  readonly hasLongVectors?: boolean;
  /** True while a background scan removes the tombstones and metadata that `round` covers. */
  readonly isSweeping: boolean;
}

export interface ChangedRecord extends Entry {
  readonly digest: Hash;
}

export interface KeyRead {
  readonly key: Key;
  /** If not empty, the read returns the hints stored for these nodes instead of local data. */
  readonly targets: readonly NodeId[];
}

export type StoreOutcome =
  /** A `versions` or `failed` outcome for each key of a `read-batch`, in order. */
  | {
      readonly kind: "read-results";
      readonly results: readonly StoreOutcome[];
      readonly isDiskFull?: boolean;
    }
  | {
      readonly kind: "versions";
      readonly versions: Versions;
      readonly round: number;
      /** The counters of the GC watermark, if a round has completed. */
      readonly watermark?: ReadonlyMap<Actor, number> | undefined;
      /** Set if a write of the key is in progress, or a sync has failed. A crash may then undo the record. */
      readonly mayBeUnsynced?: true;
      /** Set if the record has refused a peer's values for lack of room (base/unmerged-keys.ts). */
      readonly isUnmerged?: true;
    }
  | Written
  | { readonly kind: "durable" }
  /** One result per write: first `written`, and with `isLast` `durable`, unless the write failed. */
  | {
      readonly kind: "write-results";
      readonly results: readonly StoreOutcome[];
      readonly isLast: boolean;
    }
  /** `changed` counts entries that altered local data; `stale` counts outdated entries. */
  | { readonly kind: "merged"; readonly changed: number; readonly stale: number }
  /** Every entry that is not in `unmerged` is durable. */
  | ({
      readonly kind: "partly-merged";
      readonly changed: number;
      readonly stale: number;
      readonly unmerged: readonly UnmergedEntry[];
    } & NewlyTooLarge)
  /** Every write that is not in `rejected` is durable. */
  | ({ readonly kind: "replicated"; readonly rejected: readonly RejectedWrite[] } & NewlyTooLarge)
  | { readonly kind: "hints"; readonly entries: readonly Entry[]; readonly isLast: boolean }
  | {
      readonly kind: "counts";
      readonly hints: readonly { readonly target: NodeId; readonly keys: number }[];
    }
  | {
      readonly kind: "measured";
      readonly bytes: number;
      readonly diskFull: boolean;
      /** Absent if the free space cannot be measured. */
      readonly space?: DiskSpace | undefined;
      readonly damagedTables?: readonly DamagedTable[] | undefined;
      /** The keys whose records are too large to take a peer's versions. */
      readonly unmergedKeys?: readonly Key[];
      readonly stuckLocks?: readonly StoredLock[];
    }
  /** `rounds` has the tombstone GC round of each partition. */
  | { readonly kind: "snapshot"; readonly rounds: readonly number[] }
  | { readonly kind: "no-spare-space" }
  | { readonly kind: "value-search"; readonly hasValue: boolean }
  | { readonly kind: "discarded"; readonly report: DiscardedValues; readonly exportError?: string }
  | { readonly kind: "scrubbed"; readonly report: ScrubReport }
  | {
      readonly kind: "buckets";
      readonly names: readonly string[];
      readonly hasDefault: boolean;
      readonly complete: boolean;
    }
  | ({ readonly kind: "key-counts" } & KeyCounts)
  | { readonly kind: "storage"; readonly report: StorageReport }
  | {
      readonly kind: "checkpointed";
      readonly path: string;
      readonly bytes: number;
      /** Number of keys in the checkpoint, including tombstones. */
      readonly keys: number;
    }
  /** `ready` is false while the Merkle tree is being built after startup. */
  | {
      readonly kind: "tree";
      readonly ready: boolean;
      readonly round: number;
      readonly hashes: readonly Hash[];
      /** Set if the tree may lack keys that were lost with a damaged file. */
      readonly hasUnrefilledKeys?: true;
      /** Set if the store reads many partitions much faster with one `list` in key order. */
      readonly prefersKeyOrder?: true;
    }
  /** `leaves` is a bitmap of the non-empty Merkle leaves, least significant bit first. */
  | {
      readonly kind: "occupied";
      readonly ready: boolean;
      readonly root: Hash;
      readonly leaves: Uint8Array;
    }
  /** `next` is the first token that did not fit in the page. */
  | {
      readonly kind: "leaf";
      readonly digests: readonly KeyDigest[];
      readonly next?: Hash | undefined;
    }
  | {
      readonly kind: "entries";
      readonly entries: readonly Entry[];
      readonly isEnd: boolean;
      /** The number of keys in the partition, tombstones included, if the store has counted them. */
      readonly keyCount?: number;
      /** The GC round of each of the `partitions` of a `list`. */
      readonly rounds?: readonly number[];
      /** The last key that a `range` or a filtered `list` examined, unless `isEnd`. */
      readonly scannedTo?: Key | undefined;
      readonly wallTime?: Millis | undefined;
      /** Set for a `range` if the disk is too full for a put. */
      readonly isDiskFull?: true;
      /** Set for a listing if most of the records that it read were of deleted or expired keys. */
      readonly isMostlyTombstones?: true | undefined;
      readonly round: number;
    }
  | {
      readonly kind: "view-page";
      readonly entries: readonly Entry[];
      /** Set for a count, whose `entries` are empty. */
      readonly count?: number | undefined;
      /** The last key that the page has examined. Undefined at the end of the range. */
      readonly next: Key | undefined;
      /** The ID of the view, if it is still open. */
      readonly view?: string | undefined;
      /** The keys of a lookup whose values have expired, although the store does not have that expiry yet. */
      readonly expired?: readonly Key[] | undefined;
      /** As in `entries`. */
      readonly isMostlyTombstones?: boolean | undefined;
    }
  | { readonly kind: "no-view" }
  /** The number of keys that have a durable value and no lock. */
  | {
      readonly kind: "live-keys";
      readonly count: number;
      /** The bucket's digest at the time of the count. */
      readonly digest: Hash;
      /** The last key of the page. Undefined at the end of the range. */
      readonly scannedTo: Key | undefined;
      /** As in `entries`. */
      readonly isMostlyTombstones?: true | undefined;
    }
  /** `records` has an entry for each key, if the poll wants states. */
  | ({
      readonly kind: "changes";
      readonly records: readonly (ChangedRecord | undefined)[] | undefined;
    } & Changes)
  | { readonly kind: "rounds"; readonly rounds: readonly PartitionGcState[] }
  /** `events` has each actor's highest write counter. `ready` is false during the startup scan. */
  | {
      readonly kind: "actor-counters";
      readonly ready: boolean;
      readonly round: number;
      readonly promised: number;
      readonly events: readonly Dot[];
    }
  /** `hasNoStrays` is true if the store has no hints or leftover keys of the partition. */
  | {
      readonly kind: "stray-data";
      readonly hasNoStrays: boolean;
      readonly unmergedActors?: readonly Actor[];
    }
  | { readonly kind: "watermark"; readonly watermark: WatermarkUpdate; readonly promised: number }
  | { readonly kind: "meta"; readonly bytes: Uint8Array | undefined }
  /** A put of a number was refused, because it has not read the counts (updates/derived-base.ts). */
  | { readonly kind: "counter-changed" }
  /** The write would exceed a sibling limit and was not applied. */
  | { readonly kind: "too-many-siblings"; readonly siblings: number; readonly bytes: number }
  /** A storage engine error. `applied` says whether the write may have taken effect. */
  | Failure;

/** Returns the store operation that reads the partition's Merkle root. */
export function rootQuery(partition: Partition): StoreWork {
  return { kind: "tree", partition, level: "root", parents: [] };
}

/** The Merkle root that `rootQuery` read, or undefined if the tree is not available. */
export function rootOf(outcome: StoreOutcome): Hash | undefined {
  return outcome.kind === "tree" && outcome.ready ? outcome.hashes[0] : undefined;
}

/** A notification for logs, metrics and the simulator's checkers. */
export type Notice =
  | { readonly kind: "epoch"; readonly epoch: number }
  /** The status of the partition's local replica changed. `standing` is the new status. */
  | { readonly kind: "standing"; readonly partition: Partition; readonly standing: ReplicaStatus }
  /**
   * The data directory was rolled back: the peer `teller` saw this node start at time `started`,
   * but the directory has no complete record of that run.
   */
  | { readonly kind: "forgotten"; readonly teller: NodeId; readonly started: Millis }
  | { readonly kind: "read-repair"; readonly key: Key; readonly node: NodeId }
  /** This node's wall clock was set forward by `byMs`, or back if it is negative. */
  | { readonly kind: "clock-stepped"; readonly byMs: Millis }
  /** The peer's clock is `skewMs` ahead of this node's, and has just crossed `skewMsMax`. */
  | { readonly kind: "clock-skew"; readonly node: NodeId; readonly skewMs: Millis }
  | { readonly kind: "clock-synchronized"; readonly node: NodeId; readonly skewMs: Millis }
  /** The verdict on a node, which may be this one, has changed. Without a cause, it is healthy. */
  | { readonly kind: "health"; readonly node: NodeId; readonly cause: HealthCause | undefined }
  | { readonly kind: "hint-kept"; readonly target: NodeId }
  | ({ readonly kind: "unmerged-key" } & KeyName)
  | ({
      readonly kind: "values-discarded";
      readonly exportError?: string | undefined;
    } & DiscardedValues)
  | { readonly kind: "hints-delivered"; readonly target: NodeId; readonly keys: number }
  | {
      readonly kind: "exchanged";
      readonly partition: Partition;
      readonly peer: NodeId;
      readonly sent: number;
      readonly received: number;
    }
  /** An inbound partition transfer finished. Anti-entropy has yet to verify it. */
  | {
      readonly kind: "streamed";
      readonly partition: Partition;
      readonly source: NodeId;
      readonly keys: number;
      readonly bytes: number;
    }
  /** Partition moves are stalled because `nodes` still lack data. Needs operator attention. */
  | { readonly kind: "moves-stuck"; readonly moves: number; readonly nodes: readonly NodeId[] }
  /** A tombstone GC round completed and advanced the partition's watermark. */
  | { readonly kind: "cleaned"; readonly partition: Partition; readonly round: number }
  /** The data directory was rolled back: it predates a GC round that this node confirmed. */
  | { readonly kind: "rolled-back"; readonly partition: Partition; readonly round: number }
  /** This node became the leader of the partition's consistent keys. */
  | { readonly kind: "elected"; readonly partition: Partition }
  | { readonly kind: "condition-refused" }
  | { readonly kind: "write-resolved"; readonly outcome: "applied" | "cancelled" | "unknown" }
  /** This node finished or aborted a transaction whose lock had become stale. */
  | { readonly kind: "transaction-recovered" }
  /** This node withheld the acknowledgements of consistent writes for `ms`, out of at most `msMax`. */
  | { readonly kind: "snapshot-hold"; readonly ms: Millis; readonly msMax: Millis }
  /** This node closed a snapshot before its client did. */
  | { readonly kind: "snapshot-dropped"; readonly why: string }
  /** Before the protocol switch, this node asked the members to copy their data at separate instants. */
  | { readonly kind: "checkpoint-without-hold"; readonly name: string }
  /** The change log lacked the position of a poll. */
  | { readonly kind: "watch-gap" }
  | { readonly kind: "hedged"; readonly node: NodeId }
  /** A result waits, because `node` is far behind with its acknowledgements. */
  | { readonly kind: "back-pressure"; readonly node: NodeId }
  /** A request took longer than the threshold. docs/monitoring.md describes the fields. */
  | {
      readonly kind: "slow-request";
      readonly op: string;
      readonly bucket: string;
      readonly key: string | undefined;
      readonly ms: Millis;
      readonly code: string;
      readonly cause: WaitCause | "unknown";
      readonly causeMs: Millis | undefined;
      readonly nodes: readonly NodeId[] | undefined;
      readonly from: NodeId | undefined;
      readonly suppressed: number;
    }
  /** A mutating admin command finished. `outcome` is `ok` or an error code. */
  | {
      readonly kind: "audit";
      readonly act: string;
      readonly by: string;
      readonly outcome: string;
      readonly detail: string;
    }
  | { readonly kind: "refused"; readonly what: string; readonly why: string };

export interface StorageReport {
  /** The engine's statistics, which the core passes on as JSON. */
  readonly engine: object;
  /** State of the last manual compaction since the node started. */
  readonly compaction: "none" | "running" | "done" | "failed";
  readonly compactionError?: string;
}
