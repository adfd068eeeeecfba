/**
 * Everything that crosses the wire: one closed union, of peers and of clients. How each looks in
 * bytes is in ../WIRE.md; wire/codec.ts is the one place that turns one into the other.
 */

import type { Hash, Millis, NodeId, Partition, RequestId } from "./base/ids.ts";
import type { Key } from "./base/key.ts";
import type { Command, Result } from "./commands.ts";
import type { RingState } from "./ring/ring-state.ts";
import type { FloorNews } from "./versions/gc-watermark.ts";
import type { Dot, Entry, Versions } from "./versions/versions.ts";

/**
 * How far a replica may be believed when it has nothing. `catching-up`: its disk is intact but it
 * was away. `rebuilding`: it has lost, or not yet received, what it should hold.
 */
export type Standing = "current" | "catching-up" | "rebuilding";

/** Reading and writing one key at one replica. */
export type ReplicaMessage =
  | {
      readonly kind: "read";
      readonly request: RequestId;
      readonly key: Key;
      /** A digest suffices where another replica sends the whole. */
      readonly full: boolean;
      readonly deadlineMs: number;
    }
  | {
      readonly kind: "read-reply";
      readonly request: RequestId;
      readonly standing: Standing;
      /** The clean-up round of the partition at the replica (tombstone removal). */
      readonly round: number;
      readonly digest: Hash;
      /** Absent when only a digest was asked for. */
      readonly versions: Versions | undefined;
      /** The replica's damage or refusal: it has no say. */
      readonly failure: string | undefined;
    }
  | {
      readonly kind: "write";
      readonly request: RequestId;
      readonly key: Key;
      readonly versions: Versions;
      readonly round: number;
      /** Owners in whose place the receiver keeps a hint; empty when it is an owner itself. */
      readonly hintFor: readonly NodeId[];
      /**
       * Owners in the receiver's data centre, which is not the sender's: the receiver passes it on
       * to them, and acknowledges once for all.
       */
      readonly relay: readonly NodeId[];
      /** A repair is not acknowledged to any client and gives way under load. */
      readonly repair: boolean;
      readonly deadlineMs: number;
    }
  | {
      readonly kind: "write-reply";
      readonly request: RequestId;
      /** `stored`: durable as the node's setting says. */
      readonly outcome: "stored" | "stale-round" | "not-owner" | "refused";
      readonly failure: string | undefined;
    }
  /** A client's command, passed on once to a node that can coordinate it. */
  | {
      readonly kind: "forward";
      readonly request: RequestId;
      /** When the process that sends it started: what an earlier one sent is not done any more. */
      readonly started: Millis;
      /** When the process that is to do it started, as last heard: no later one does. */
      readonly receiver: Millis;
      readonly command: Command;
    }
  | { readonly kind: "forward-reply"; readonly request: RequestId; readonly result: Result }
  /** One page of a partition in the order of tokens, from what the replica holds. */
  | {
      readonly kind: "list";
      readonly request: RequestId;
      readonly partition: Partition;
      readonly after: Key | undefined;
      readonly limit: number;
    }
  | {
      readonly kind: "list-reply";
      readonly request: RequestId;
      readonly standing: Standing;
      readonly entries: readonly Entry[];
      readonly isEnd: boolean;
      readonly failure: string | undefined;
    };

/** Hints on their way to the owner they were kept for, or to who shall `keepFor` that one now. */
export type HintMessage =
  | {
      readonly kind: "hints";
      readonly request: RequestId;
      readonly entries: readonly Entry[];
      readonly keepFor: NodeId | undefined;
    }
  /** All of them are durable at the receiver. */
  | { readonly kind: "hints-reply"; readonly request: RequestId; readonly stored: boolean }
  /** The sender keeps nothing (any more) for the receiver's incarnation `since`. */
  | { readonly kind: "no-hints"; readonly since: Millis };

/** Comparing one partition between two replicas (Merkle trees), and trading what differs. */
export type TreeMessage =
  | {
      readonly kind: "tree-open";
      readonly exchange: number;
      readonly partition: Partition;
      readonly round: number;
      readonly root: Hash;
    }
  | {
      readonly kind: "tree-nodes";
      readonly exchange: number;
      readonly partition: Partition;
      /** 0 asks for or gives children of the root; 1 the leaves below the named children. */
      readonly level: number;
      readonly parents: readonly number[];
      readonly hashes: readonly Hash[];
    }
  | {
      readonly kind: "tree-leaves";
      readonly exchange: number;
      readonly partition: Partition;
      readonly leaves: readonly number[];
      readonly digests: readonly KeyDigest[];
    }
  | {
      readonly kind: "tree-pull";
      readonly exchange: number;
      readonly partition: Partition;
      readonly tokens: readonly Hash[];
    }
  | {
      readonly kind: "tree-push";
      readonly exchange: number;
      readonly partition: Partition;
      readonly entries: readonly Entry[];
      readonly round: number;
    }
  | {
      readonly kind: "tree-close";
      readonly exchange: number;
      readonly partition: Partition;
      readonly outcome: "equal" | "repaired" | "busy" | "refused";
    };

/**
 * A partition on its way to a node that is to hold it. The target asks for a few chunks at a time,
 * from where it has got to; the source keeps nothing in mind between two questions.
 */
export type TransferMessage =
  | {
      readonly kind: "transfer-ask";
      /** A number of its own for each question. */
      readonly transfer: number;
      readonly partition: Partition;
      /** Of the target's tree: when it is the source's too there is nothing to send. */
      readonly root: Hash;
      /** One bit a leaf, the lowest first: what the target has something of already. Or nothing. */
      readonly skip: Uint8Array;
      /** None asks only whether both hold the same. */
      readonly chunks: number;
      readonly after: Key | undefined;
    }
  | {
      readonly kind: "transfer-chunk";
      readonly transfer: number;
      readonly partition: Partition;
      /** From 0, among the chunks that were asked for. */
      readonly index: number;
      readonly round: number;
      readonly entries: readonly Entry[];
      /** How far this goes; absent at the end of the partition. */
      readonly next: Key | undefined;
    }
  | {
      readonly kind: "transfer-close";
      readonly transfer: number;
      readonly partition: Partition;
      readonly outcome: "equal" | "differs" | "busy" | "refused";
    }
  /** Which of these partitions does the receiver hold all of? */
  | {
      readonly kind: "filled-ask";
      readonly epoch: number;
      readonly partitions: readonly Partition[];
    }
  /** These, in the sender's epoch. */
  | { readonly kind: "filled"; readonly epoch: number; readonly partitions: readonly Partition[] };

/** One key of a leaf: the first 64 bits of its token, and the hash of its versions. */
export interface KeyDigest {
  readonly token: Hash;
  readonly digest: Hash;
}

/** Agreeing on the next epoch: single-decree consensus, one instance per epoch. */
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
  /** Someone has promised a higher ballot, or knows the epoch as decided. */
  | { readonly kind: "rejected"; readonly epoch: number; readonly ballot: Ballot }
  | { readonly kind: "ring-ask" }
  /** A decided epoch, pushed or in answer to `ring-ask`. */
  | { readonly kind: "ring"; readonly state: RingState };

/** Orders attempts: by round, then by who made them. */
export interface Ballot {
  readonly round: number;
  readonly node: NodeId;
}

/** What gossip carries of one member; the newest (started, heartbeat) wins. */
export interface Heartbeat {
  readonly node: NodeId;
  /** Start of the process in milliseconds; grows at each start. */
  readonly started: Millis;
  readonly heartbeat: number;
  readonly epoch: number;
  /** Keys it holds hints for, and partitions it is still filling. */
  readonly hints: number;
  readonly filling: number;
  /** Nodes that it has found unreachable itself. */
  readonly suspects: readonly NodeId[];
}

export type GossipMessage =
  /** What the sender knows; the receiver answers with what the sender lacks (push-pull). */
  | { readonly kind: "gossip"; readonly heartbeats: readonly Heartbeat[] }
  | { readonly kind: "gossip-reply"; readonly heartbeats: readonly Heartbeat[] }
  | { readonly kind: "ping"; readonly sequence: number }
  | { readonly kind: "pong"; readonly sequence: number }
  /** Asks the receiver to ping `target`, because the sender has no answer from it. */
  | { readonly kind: "ping-for"; readonly sequence: number; readonly target: NodeId }
  | { readonly kind: "pong-for"; readonly sequence: number; readonly target: NodeId };

/** What an administrator's command asks of every live node. */
export type SurveyMessage =
  | { readonly kind: "survey"; readonly request: RequestId; readonly question: string }
  | { readonly kind: "survey-reply"; readonly request: RequestId; readonly answer: string };

/** What seals contexts: told to peers that have proved to be nodes, and to nobody else. */
export interface KeysMessage {
  readonly kind: "context-keys";
  readonly keys: readonly { readonly number: number; readonly bytes: Uint8Array }[];
}

/**
 * Between a client and a node. To a client a context is an opaque, sealed token (context-token.ts)
 * that travels beside the command or result, whose own context is empty on this part of the way:
 * the edge of the node opens and seals it.
 */
export type ClientMessage =
  | {
      readonly kind: "request";
      readonly request: RequestId;
      readonly command: Command;
      readonly token: Uint8Array | undefined;
    }
  | {
      readonly kind: "result";
      readonly request: RequestId;
      readonly result: Result;
      readonly token: Uint8Array | undefined;
    }
  /** From now on tell me of every new epoch, and of who is live. */
  | { readonly kind: "watch-ring" }
  | { readonly kind: "ring-news"; readonly state: RingState; readonly down: readonly NodeId[] }
  /** The node is about to stop: send nothing more here. */
  | { readonly kind: "go-away" };

export type Message =
  | ReplicaMessage
  | HintMessage
  | TreeMessage
  | CleanupMessage
  | TransferMessage
  | EpochMessage
  | GossipMessage
  | LivesMessage
  | SurveyMessage
  | KeysMessage
  | ClientMessage;

/** Three connections a pair of peers, so that bulk never delays a request, nor either a probe. */
export type Lane = "control" | "data" | "bulk";

/** How far the clean-up of a partition is, at one node. */
export interface PartitionRound {
  readonly partition: Partition;
  readonly round: number;
}

/**
 * A clean-up round (cleanup/attempt.ts). The attempt is a number of the asking node, in which its
 * answers come back.
 */
export type CleanupMessage =
  /** To an owner: what has been seen? */
  | {
      readonly kind: "cut-ask";
      readonly partition: Partition;
      readonly attempt: number;
      readonly epoch: number;
      /** Siblings that expired before are to go; no owner whose clock is behind agrees. */
      readonly expiredBefore: Millis;
    }
  | {
      readonly kind: "cut";
      readonly partition: Partition;
      readonly attempt: number;
      readonly isReady: boolean;
      readonly round: number;
      readonly promised: number;
      /** The newest event of each actor, sorted by actor. */
      readonly events: readonly Dot[];
    }
  /** To every member: does it keep something of the partition that an owner may not have? */
  | {
      readonly kind: "loose-ask";
      readonly partition: Partition;
      readonly attempt: number;
      readonly epoch: number;
    }
  | {
      readonly kind: "loose";
      readonly partition: Partition;
      readonly attempt: number;
      readonly isFree: boolean;
    }
  /** To an owner that has been compared: is all that it holds durable, and the epoch the same? */
  | {
      readonly kind: "seal";
      readonly partition: Partition;
      readonly attempt: number;
      readonly epoch: number;
      readonly round: number;
    }
  | {
      readonly kind: "sealed";
      readonly partition: Partition;
      readonly attempt: number;
      readonly isSealed: boolean;
    }
  /** A proven floor. */
  | { readonly kind: "floor"; readonly partition: Partition; readonly floor: FloorNews }
  /** How far the sender is; whoever is further sends the floor. */
  | { readonly kind: "rounds"; readonly rounds: readonly PartitionRound[] };

/** One process, and a heartbeat: the last that was heard, or one that it never passed. */
export interface Life {
  readonly started: Millis;
  readonly heartbeat: number;
}

/** Telling a node what it did and forgot, because its disk is older than that. */
export type LivesMessage =
  /** The lives that the sender's directory knows of, each with a bound of its heartbeats. */
  | {
      readonly kind: "lives-ask";
      readonly started: Millis;
      readonly lives: readonly Life[];
    }
  /** To the process that began at `started`: lives that were heard of, and are not among those. */
  | {
      readonly kind: "lives";
      readonly started: Millis;
      readonly forgotten: readonly Life[];
    };
