/** Client commands and their results. */
import type { Failed } from "./base/failure.ts";
import type { Actor, Millis, NodeId, Partition } from "./base/ids.ts";
import type { Key } from "./base/key.ts";
import type { Operation } from "./versions/operations.ts";
import type { CausalContext, Entry } from "./versions/versions.ts";

/** A client's wish. Contexts are opened before, and sealed after, by the edge. */
export type Command =
  | {
      readonly kind: "get";
      readonly key: Key;
      readonly r: number | undefined;
      readonly strict: boolean;
      readonly deadlineMs: number;
      readonly trace: boolean;
    }
  | {
      readonly kind: "put";
      readonly key: Key;
      /** Absent: a blind write. */
      readonly context: CausalContext | undefined;
      /** Who answered the read fastest, from the context: for the edge's own node, never sent. */
      readonly fastest?: NodeId;
      /** Absent: a delete. */
      readonly value: Uint8Array | undefined;
      /** 0: never expires. Absent: as its bucket says. */
      readonly ttlMs: number | undefined;
      /** Absolute expiry time, 0 for never. Overrides `ttlMs`. Needs protocol 2. */
      readonly expiresAt?: Millis | undefined;
      /** Written atomically as siblings of `value`, oldest first. Needs protocol 2. */
      readonly olderSiblings?: readonly ExpiringValue[] | undefined;
      readonly operation: Operation;
      readonly w: number | undefined;
      readonly strict: boolean;
      readonly deadlineMs: number;
      readonly trace: boolean;
    }
  | {
      readonly kind: "scan";
      readonly partition: Partition;
      readonly after: Key | undefined;
      readonly limit: number;
      readonly bucket: string;
      readonly prefix: Uint8Array;
      readonly deadlineMs: number;
    }
  /** status, ring, locate, hints, repair, versions, join …: arguments and answer are JSON. */
  | {
      readonly kind: "admin";
      readonly name: string;
      readonly arguments: string;
      readonly deadlineMs: number;
    };

export interface ExpiringValue {
  readonly value: Uint8Array;
  /** 0 means never. */
  readonly expiresAt: Millis;
}

export type Result =
  | {
      readonly kind: "found";
      readonly values: readonly Uint8Array[];
      readonly context: CausalContext;
      /** The node that answered fastest, which the next put should be coordinated by. */
      readonly fastest: NodeId;
      /** Too few fully informed replicas were reachable: "absent" may be wrong. */
      readonly degraded: boolean;
      /** For each value when it was written, by its coordinator's clock, and by which actor. */
      readonly written: readonly { readonly time: Millis; readonly actor: Actor }[];
      /** The expiry time of each value, 0 for never. Absent in protocol 1. */
      readonly expiries?: readonly Millis[] | undefined;
      readonly trace: string | undefined;
    }
  | {
      readonly kind: "stored";
      readonly context: CausalContext;
      readonly fastest: NodeId;
      readonly acks: number;
      readonly trace: string | undefined;
    }
  | {
      readonly kind: "page";
      readonly entries: readonly Entry[];
      /** Continue after this key; absent at the end of the partition. */
      readonly next: Key | undefined;
    }
  | { readonly kind: "answer"; readonly json: string }
  | Failed;

export type PutCommand = Command & { readonly kind: "put" };
export type Answer = (result: Result) => void;
