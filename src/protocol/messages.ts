/** All peer and client messages. docs/internals/protocol.md specifies their encoding. */

import type { HealthReport } from "../model/base/health.ts";
import type {
  Actor,
  CallerId,
  Hash,
  Millis,
  NodeId,
  Partition,
  RequestId,
} from "../model/base/ids.ts";
import type { Key } from "../model/base/key.ts";
import type { CountRule, PageCount } from "../model/base/page-count.ts";
import type { PubSubMessage } from "../model/base/pubsub-messages.ts";
import type { ScanFilter } from "../model/base/scan-filter.ts";
import type { UnmergedEntry } from "../model/base/unmerged-keys.ts";
import type { TimedWait } from "../model/base/wait-causes.ts";
import type { RingState } from "../model/ring/ring-state.ts";
import type { WatermarkUpdate } from "../model/versions/gc-watermark.ts";
import type { Dot, Entry, Versions } from "../model/versions/versions.ts";
import type { WireResult } from "./commands.ts";
import type { ClientCommand, ForwardedCommand, RangeQuery } from "./wire-commands.ts";

/**
 * Determines whether a replica's "not found" can be trusted. `catching-up`: its data is intact, but
 * it may have missed writes during downtime. `rebuilding`: data is lost or not yet received.
 */
export type ReplicaStatus = "current" | "catching-up" | "rebuilding";

/** Messages between a coordinator and a replica. */
export type ReplicaMessage = { readonly request: RequestId } & ReplicaBody;

type ReplicaBody =
  | {
      readonly kind: "read";
      readonly key: Key;
      /** True requests the versions; false requests only their digest. */
      readonly full: boolean;
      /** Requests the partition's GC watermark. A batch cannot carry this flag. */
      readonly wantsWatermark?: boolean | undefined;
      readonly deadlineMs: number;
    }
  | {
      readonly kind: "read-reply";
      readonly replicaState: ReplicaStatus;
      /** Number of the latest tombstone GC round that the replica has applied to the partition. */
      readonly round: number;
      readonly digest: Hash;
      /** Absent when only a digest was asked for. */
      readonly versions: Versions | undefined;
      /** The GC watermark that was applied to the versions. Sent to a peer only on request. */
      readonly watermark?: ReadonlyMap<Actor, number> | undefined;
      /** The replica refuses puts, so other nodes may have newer versions. */
      readonly isDiskFull?: true;
      /** The key has further values on other nodes, which do not fit in this replica's record. */
      readonly isUnmerged?: true;
      /** An error code, or the coordinator's reason. If set, the reply does not count towards the quorum. */
      readonly failure: string | undefined;
    }
  | {
      readonly kind: "write";
      readonly key: Key;
      readonly versions: Versions;
      readonly round: number;
      /** Owners for which the receiver must store a hint. Empty for a plain write to an owner. */
      readonly hintFor: readonly NodeId[];
      /** In a write from another data centre: the owners to which the receiver must relay it. */
      readonly relay: readonly NodeId[];
      /** Marks a read repair, which is not acknowledged and may be dropped under load. */
      readonly repair: boolean;
      readonly deadlineMs: number;
    }
  | {
      readonly kind: "write-reply";
      /** `stored` means durable according to the replica's durability setting. */
      readonly outcome: "stored" | "stale-round" | "not-owner" | "refused";
      readonly failure: string | undefined;
    }
  /** A client command forwarded to an owner for coordination. */
  | {
      readonly kind: "forward";
      /** Start time of the sender's process. Used to ignore messages from before a restart. */
      readonly started: Millis;
      /** Expected start time of the receiver's process. The command fails if it has restarted. */
      readonly receiver: Millis;
      readonly command: ForwardedCommand;
      /** The sender's monotonic time, which the command's send time refers to. */
      readonly clock?: Millis | undefined;
      /** Lets the receiver pass the request on to the first owner. */
      readonly path?: ForwardPath | undefined;
      /** The caller at the sender, so that the receiver can shed load by caller. */
      readonly caller?: CallerId | undefined;
    }
  | {
      readonly kind: "forward-reply";
      readonly result: WireResult;
      /** What the request mainly waited for at the replying node, if that node has sampled it. */
      readonly waited?: TimedWait | undefined;
    }
  /** The caller of a forwarded transaction has closed its connection. */
  | { readonly kind: "caller-closed" }
  /** Asks the receiver to send the key's sets and puts to its first owner. No reply. */
  | { readonly kind: "key-contended"; readonly key: Key }
  /** Requests one page of a partition in token order. */
  | {
      readonly kind: "list";
      readonly partition: Partition;
      readonly after: Key | undefined;
      readonly limit: number;
      /** Without a filter, the replica sends every record. */
      readonly filter?: ScanFilter | undefined;
    }
  /** Requests one page of a key range in key order, from the given partitions. */
  | {
      readonly kind: "range";
      readonly query: RangeQuery;
      /** The handle of the engine snapshot to read. */
      readonly snapshot?: number | undefined;
      readonly partitions: readonly Partition[];
      /** Makes the request a lookup: the replica reads these keys, in this order, instead of its key index. */
      readonly keys?: readonly Key[] | undefined;
      /** Asks for `counted` instead of the entries, if the replica can count without reading records. */
      readonly countRule?: CountRule | undefined;
      /** The coordinator's time. The replica may omit the keys that had expired by then. */
      readonly skipsExpiredAt?: Millis | undefined;
      /** Asks for `wallTime`. */
      readonly isForWatch?: boolean | undefined;
      /** Asks for a reply to a row read that counts as that to a get. A node without a replica lists its hints. */
      readonly isVote?: boolean | undefined;
    }
  /** A majority has each of these tombstones of consistent keys, so the keys may leave the key index. */
  | { readonly kind: "committed-deletes"; readonly tombstones: readonly Entry[] }
  /** A majority has the expired value of each of these consecutive keys. Each entry has only its stamp. */
  | { readonly kind: "committed-expiries"; readonly run: readonly Entry[] }
  | {
      readonly kind: "range-reply";
      readonly entries: readonly Entry[];
      /** The last key that the replica examined, or undefined at the end of the range. */
      readonly scannedTo: Key | undefined;
      /** The requested partitions of which the replica may lack keys. */
      readonly excluded: readonly Partition[];
      /** True if the replica may have tombstones that the page lacks. */
      readonly omitsDeletes?: boolean | undefined;
      /** With `omitsDeletes`, the sum of the partitions' GC rounds before a page, or after a lookup. */
      readonly gcRounds?: number | undefined;
      /** Replaces the entries. Set only if the request had a `countRule`. */
      readonly counted?: PageCount | undefined;
      /** For a watch, the time on the replica's clock when it read the page. */
      readonly wallTime?: Millis | undefined;
      /** For `isVote`: the replica may have missed recent writes. */
      readonly isCatchingUp?: boolean | undefined;
      /** For `isVote`: the replica refuses puts, so other nodes may have newer rows. */
      readonly isDiskFull?: boolean | undefined;
      /** True if the request had `keys`. */
      readonly isLookup?: boolean | undefined;
      /** True if a later request may succeed, or exclude fewer partitions. */
      readonly isStarting: boolean;
      /** Set if the replica mostly read tombstones, with the time that the read took. */
      readonly waited?: TimedWait | undefined;
      readonly failure: string | undefined;
    }
  | {
      readonly kind: "list-reply";
      readonly replicaState: ReplicaStatus;
      readonly entries: readonly Entry[];
      readonly isEnd: boolean;
      /** The last key that a replica with a filter examined, unless `isEnd`. */
      readonly scannedTo?: Key | undefined;
      /** As in a `range-reply`. */
      readonly waited?: TimedWait | undefined;
      readonly failure: string | undefined;
    };

export interface ForwardPath {
  /** True if the sender got the request from another node. It is not forwarded a third time. */
  readonly isRelayed: boolean;
  /** The owners that have refused the request, and so do not count as its first owner. */
  readonly refusedBy: readonly NodeId[];
}

/** Batched forms of `write` and `write-reply`. */
export type WriteBatchMessage =
  /** Contains no read repairs or relayed writes. */
  | {
      readonly kind: "write-batch";
      readonly writes: readonly Extract<ReplicaMessage, { kind: "write" }>[];
    }
  /** Lists the durable writes of a batch. Each failed write gets its own `write-reply`. */
  | { readonly kind: "write-batch-reply"; readonly stored: readonly RequestId[] };

/** Batched forms of `read` and `read-reply`. */
export type ReadBatchMessage =
  | {
      readonly kind: "read-batch";
      readonly reads: readonly Extract<ReplicaMessage, { kind: "read" }>[];
    }
  | {
      readonly kind: "read-batch-reply";
      readonly replies: readonly Extract<ReplicaMessage, { kind: "read-reply" }>[];
    };

/** Messages between the owners of a key, for updates and consistent buckets. */
export type OwnerMessage =
  /** Checks that a node answers. With `isDraining`, the sender is stopping and takes no more updates. */
  | {
      readonly kind: "probe";
      readonly started: Millis;
      readonly isDraining: boolean;
      /** The sender's monotonic time. */
      readonly clock?: Millis;
    }
  /** `isDraining` repeats that of the probe. */
  | { readonly kind: "probe-reply"; readonly started: Millis; readonly isDraining: boolean }
  /** Asks an owner to finish its ordinary updates. `time` is logical. */
  | {
      readonly kind: "handover-ask";
      readonly partition: Partition;
      readonly id: number;
      readonly time: number;
    }
  | { readonly kind: "handover"; readonly partition: Partition; readonly id: number }
  | { readonly kind: "ballot-requests"; readonly requests: readonly BallotRequest[] }
  /** `epoch` is the sender's after it served the requests. That of the frame may be older. */
  | {
      readonly kind: "ballot-replies";
      readonly epoch: number;
      readonly replies: readonly BallotReply[];
    };

export type BallotRequest = {
  readonly id: number;
  readonly partition: Partition;
  readonly ballot: Actor;
} /** Asks for the promised ballot, and makes a leader step down. For `ballot`, see `refusableClaim`. */ & (
  | { readonly kind: "claim" }
  /** Promises the ballot, or confirms that it is still the highest. So do `read` and `write`. */
  | { readonly kind: "promise" }
  /** The reply omits a record that has this digest. */
  | { readonly kind: "read"; readonly key: Key; readonly digest: Hash }
  /** `round` is the leader's tombstone GC round. */
  | {
      readonly kind: "write";
      readonly key: Key;
      readonly versions: Versions;
      readonly round: number;
    }
);

export interface BallotReply {
  readonly id: number;
  /** `fenced`: the owner has promised a higher ballot. */
  readonly status: "ok" | "fenced" | "not-ready" | "failed";
  /** True if the owner has every write and promise that it acknowledged. */
  readonly isComplete: boolean;
  /** The promised ballot, in a refusal or the reply to a claim. */
  readonly promised: Actor;
  /** The tombstone GC round of a read. */
  readonly round: number;
  readonly versions: Versions | undefined;
  readonly failure: string | undefined;
}

/**
 * Finds out whether a lane still holds earlier messages (markers.ts). A reply repeats the requester's
 * start time and monotonic time.
 */
export type MarkerMessage = { readonly started: Millis; readonly sentAt: Millis } & (
  | { readonly kind: "data-marker" }
  | { readonly kind: "bulk-marker" }
  | { readonly kind: "data-marker-reply"; readonly isStalled: boolean }
  | { readonly kind: "bulk-marker-reply"; readonly isStalled: boolean }
);

/** Hinted handoff. If `keepFor` is set, the receiver stores the entries as hints for that node. */
export type HintMessage =
  | {
      readonly kind: "hints";
      readonly request: RequestId;
      readonly entries: readonly Entry[];
      readonly keepFor: NodeId | undefined;
    }
  | {
      readonly kind: "hints-reply";
      readonly request: RequestId;
      /** True if the entire batch is durable. */
      readonly stored: boolean;
      /** If set, all other entries are durable. */
      readonly unmerged?: readonly UnmergedEntry[] | undefined;
    }
  /** The sender has no hints for the receiver. `since` is the receiver's process start time. */
  | { readonly kind: "no-hints"; readonly since: Millis };

/** Anti-entropy: two replicas compare a partition's Merkle trees and exchange differing keys. */
export type TreeMessage = { readonly exchange: number; readonly partition: Partition } & TreeBody;

/** Selects the first `limit` key digests whose tokens are at least `from` and below `before`. */
export interface DigestRange {
  readonly from: Hash;
  readonly before: Hash | undefined;
  readonly limit: number;
}

export type TreeBody =
  | { readonly kind: "tree-open"; readonly round: number; readonly root: Hash }
  | {
      readonly kind: "tree-nodes";
      /** 0 for the children of the root, 1 for the leaves under `parents`. */
      readonly level: number;
      readonly parents: readonly number[];
      readonly hashes: readonly Hash[];
    }
  | {
      readonly kind: "tree-leaves";
      readonly leaves: readonly number[];
      readonly digests: readonly KeyDigest[];
      /** The page that a request asks for; absent in a reply. `hash` covers the sender's own digests in that range. */
      readonly page?: (DigestRange & { readonly hash: Hash }) | undefined;
      /** In a reply, the first token of the range that did not fit in the page. */
      readonly next?: Hash | undefined;
      /** In a reply, true if the digests have the request's hash. The reply then omits them. */
      readonly isEqual?: boolean | undefined;
    }
  | { readonly kind: "tree-pull"; readonly tokens: readonly Hash[] }
  | { readonly kind: "tree-push"; readonly entries: readonly Entry[]; readonly round: number }
  | {
      readonly kind: "tree-close";
      readonly outcome: "equal" | "repaired" | "busy" | "refused";
      /** With `repaired`: the entries of the push that were not stored. */
      readonly unmerged?: readonly UnmergedEntry[] | undefined;
    };

/** Partition transfer. The target pulls a few chunks at a time; the source keeps no cursor. */
export type TransferMessage =
  | {
      readonly kind: "transfer-ask";
      /** Request ID, which the reply chunks echo. */
      readonly transfer: number;
      readonly partition: Partition;
      /** The target's Merkle root. If it equals the source's root, no data is sent. */
      readonly root: Hash;
      /** Bitmap (LSB first) of Merkle leaves that the target already has. May be empty. */
      readonly skip: Uint8Array;
      /** Number of chunks to send. If 0, the source only compares the Merkle roots. */
      readonly chunks: number;
      readonly after: Key | undefined;
      /** The hash of each leaf in `skip`. The source only compares them. */
      readonly leafHashes?: readonly Hash[];
      /** Asks for the keys of all these partitions, in key order and without tombstones. */
      readonly partitions?: readonly Partition[] | undefined;
    }
  | {
      readonly kind: "transfer-chunk";
      readonly transfer: number;
      readonly partition: Partition;
      /** Zero-based position among the requested chunks. */
      readonly index: number;
      readonly round: number;
      readonly entries: readonly Entry[];
      /** The key to resume after. Undefined at the end of the partition. */
      readonly next: Key | undefined;
      /** How many keys the source read for this chunk, skipped ones included, and how many it has. */
      readonly progress?: { readonly read: number; readonly total: number } | undefined;
      /** The GC round of each of the request's `partitions`. Replaces `round`. */
      readonly rounds?: readonly number[] | undefined;
    }
  | {
      readonly kind: "transfer-close";
      readonly transfer: number;
      readonly partition: Partition;
      readonly outcome: "equal" | "differs" | "busy" | "refused";
      /** Answers `leafHashes` with a bitmap of the leaves that need no transfer. */
      readonly equalLeaves?: Uint8Array;
      /** With `differs`: the source reads many partitions faster in one request with `partitions`. */
      readonly prefersKeyOrder?: boolean | undefined;
    }
  /** Asks the receiver which of these partitions it holds a complete replica of. */
  | {
      readonly kind: "filled-ask";
      readonly epoch: number;
      readonly partitions: readonly Partition[];
    }
  /** Lists the partitions for which the sender has all the data, as of `epoch`. */
  | {
      readonly kind: "filled";
      readonly epoch: number;
      readonly partitions: readonly Partition[];
      /** Complete replicas that are not in `partitions`, because their move sync is unfinished. */
      readonly syncing?: readonly Partition[];
    };

/** The token of a key and the hash of its versions. */
export interface KeyDigest {
  readonly token: Hash;
  readonly digest: Hash;
}

/** Single-decree Paxos, with one instance per epoch. */
export type EpochMessage =
  | { readonly kind: "prepare"; readonly epoch: number; readonly ballot: Ballot }
  | {
      readonly kind: "promise";
      readonly epoch: number;
      readonly ballot: Ballot;
      readonly accepted: { readonly ballot: Ballot; readonly state: RingState } | undefined;
    }
  | {
      readonly kind: "accept";
      readonly epoch: number;
      readonly ballot: Ballot;
      readonly state: RingState;
    }
  | { readonly kind: "accepted"; readonly epoch: number; readonly ballot: Ballot }
  /** The sender has promised a higher ballot, or knows that the epoch is decided. */
  | { readonly kind: "rejected"; readonly epoch: number; readonly ballot: Ballot }
  | { readonly kind: "ring-ask" }
  /** The ring of a decided epoch. Sent unsolicited or in reply to `ring-ask`. */
  | { readonly kind: "ring"; readonly state: RingState };

/** A Paxos proposal number, ordered by round and then by node ID. */
export interface Ballot {
  readonly round: number;
  readonly node: NodeId;
}

/** The gossiped state of one member. The highest (started, heartbeat) pair wins. */
export interface Heartbeat {
  readonly node: NodeId;
  /** Process start time. Increases with each restart. */
  readonly started: Millis;
  /** A counter that the member increments in each gossip round. */
  readonly heartbeat: number;
  readonly epoch: number;
  /** `hints` counts the member's stored hints; `rebuilding` counts its rebuilding partitions. */
  readonly hints: number;
  readonly rebuilding: number;
  /** Peers that the member cannot reach. */
  readonly suspects: readonly NodeId[];
}

export type GossipMessage =
  /** Push-pull gossip: the receiver replies with the heartbeats that the sender lacks. */
  | { readonly kind: "gossip"; readonly heartbeats: readonly Heartbeat[] }
  | { readonly kind: "gossip-reply"; readonly heartbeats: readonly Heartbeat[] }
  /** `sequence` is 0 outside the regular rounds. */
  | { readonly kind: "ping"; readonly sequence: number; readonly health?: HealthReport | undefined }
  | {
      readonly kind: "pong";
      readonly sequence: number;
      readonly health?: HealthReport | undefined;
      /** The sender's wall-clock time. Only a pong that answers a ping has the two times. */
      readonly wallTime?: Millis;
      /** The sender's monotonic time. */
      readonly clock?: Millis;
    };

/** A query that an admin command sends to every live node. */
export type SurveyMessage =
  | { readonly kind: "survey"; readonly request: RequestId; readonly question: string }
  | { readonly kind: "survey-reply"; readonly request: RequestId; readonly answer: string };

/** The MAC keys that sign causal contexts. Sent only to authenticated peers. */
export interface ContextKeysMessage {
  readonly kind: "context-keys";
  readonly keys: readonly { readonly number: number; readonly bytes: Uint8Array }[];
}

/**
 * Messages between a client and a node. The causal context is sent in `signedContext`
 * (protocol/signed-context.ts). The `context` field of the command or result is left empty.
 */
export type ClientMessage =
  | ClientRequestMessage
  /** Single-key requests that the node runs together. Each gets its own `result`. */
  | { readonly kind: "request-batch"; readonly requests: readonly ClientRequestMessage[] }
  | {
      readonly kind: "result";
      readonly request: RequestId;
      readonly result: WireResult;
      readonly signedContext: Uint8Array | undefined;
    }
  /** Subscribes the client to ring and liveness changes. */
  | {
      readonly kind: "watch-ring";
      /** The client's clock, which also stamps its operation IDs. */
      readonly wallTime?: Millis;
      /** The client's monotonic time. */
      readonly clock?: Millis;
    }
  | {
      readonly kind: "ring-news";
      readonly state: RingState;
      readonly down: readonly NodeId[];
      /** The node's clock. */
      readonly wallTime?: Millis;
    }
  /** The node is shutting down, so the client must stop sending it requests. */
  | { readonly kind: "go-away" };

interface ClientRequestMessage {
  readonly kind: "request";
  readonly request: RequestId;
  readonly command: ClientCommand;
  readonly signedContext: Uint8Array | undefined;
}

export type Message =
  | ReplicaMessage
  | WriteBatchMessage
  | ReadBatchMessage
  | OwnerMessage
  | PubSubMessage
  | MarkerMessage
  | HintMessage
  | TreeMessage
  | GcMessage
  | TransferMessage
  | EpochMessage
  | GossipMessage
  | IncarnationMessage
  | SurveyMessage
  | ContextKeysMessage
  | ClientMessage;

export type MessageOf<K extends Message["kind"]> = Extract<Message, { readonly kind: K }>;

/** Each lane is a separate connection, so bulk data cannot delay requests or probes. */
export type Lane = "control" | "data" | "bulk";

/** The number of the latest tombstone GC round that a node has applied to one partition. */
export interface PartitionRound {
  readonly partition: Partition;
  readonly round: number;
}

/** Tombstone garbage collection (GC), which runs in numbered rounds for each partition. */
export type GcMessage =
  | ({ readonly partition: Partition; readonly attempt: number } & GcRoundBody)
  /** Announces that every owner has all writes up to `watermark`, so GC may proceed. */
  | { readonly kind: "floor"; readonly partition: Partition; readonly watermark: WatermarkUpdate }
  /** The sender's GC round per partition. A receiver that is ahead replies with its watermark. */
  | {
      readonly kind: "rounds";
      readonly rounds: readonly PartitionRound[];
      /** The sender is waiting for the receiver's rounds. */
      readonly wantsReply?: true;
    };

/** Messages of a tombstone GC round (tombstone-gc/round.ts). Replies echo `attempt`. */
type GcRoundBody =
  /** Asks an owner for its highest write counter per actor ID. The reply has kind `cut`. */
  | {
      readonly kind: "cut-ask";
      readonly epoch: number;
      /**
       * GC may remove values that expired by this time. An owner refuses the GC round if its own
       * clock has not reached this time.
       */
      readonly expiredBefore: Millis;
    }
  | {
      readonly kind: "cut";
      readonly isReady: boolean;
      readonly round: number;
      /** The last GC round for which the sender confirmed that it has all data. */
      readonly promised: number;
      /** The newest write counter of each actor, sorted by actor. */
      readonly events: readonly Dot[];
    }
  /** Asks if a member still stores hints for the partition, or keys that it no longer owns. */
  | { readonly kind: "loose-ask"; readonly epoch: number }
  | {
      readonly kind: "loose";
      readonly hasNoStrays: boolean;
      /** The actors of the hints that `hasNoStrays` ignores, because no merge fits. */
      readonly unmergedActors?: readonly Actor[] | undefined;
    }
  /** Asks an owner to check that its ring is still at `epoch`, and to make its data durable. */
  | { readonly kind: "seal"; readonly epoch: number; readonly round: number }
  | { readonly kind: "sealed"; readonly isSealed: boolean };

/**
 * One run of a node's process. `heartbeat` is an upper bound on the gossip counter in the node's
 * own record, and the last counter seen in a peer's record.
 */
export interface Incarnation {
  /** Process start time, which identifies the run. */
  readonly started: Millis;
  readonly heartbeat: number;
}

/** Messages with which a node detects that its data directory was replaced by an older copy. */
export type IncarnationMessage =
  /** Lists the process runs that the sender has recorded in its data directory. */
  | { readonly kind: "lives-ask"; readonly started: Millis; readonly lives: readonly Incarnation[] }
  /**
   * Reply to a rollback check (`lives-ask`). `forgotten` lists the requester's past runs that the
   * sender remembers but the request omitted. `started` is copied from the request.
   */
  | {
      readonly kind: "lives";
      readonly started: Millis;
      readonly forgotten: readonly Incarnation[];
    };
