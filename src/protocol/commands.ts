/** The commands that a node runs, their traits and their results. */

import { compare } from "../../native-free-engine/base/bytes.ts";
import type { Failed } from "../model/base/failure.ts";
import type { Actor, Hash, LogId, Millis, NodeId } from "../model/base/ids.ts";
import type { Key } from "../model/base/key.ts";
import type { Changes } from "../model/base/watch-poll.ts";
import type { KeyOperation, OperationResult } from "../model/updates/atomic.ts";
import type { PartFailure } from "../model/updates/atomic-batch.ts";
import type { NumberVerdict } from "../model/updates/counter.ts";
import type { CounterSibling, CountsRead } from "../model/updates/counter-base.ts";
import type { RedisUpdate, TransactionReplies } from "../model/updates/redis-update.ts";
import {
  isStepOrRead,
  type StepResult,
  type TransactionStep,
} from "../model/updates/transaction-step.ts";
import { isDeduplicated, type Update } from "../model/updates/update.ts";
import type { Resolve } from "../model/updates/write-id.ts";
import type { Operation } from "../model/versions/operations.ts";
import type { TtlRecordRead } from "../model/versions/ttl-records.ts";
import type { CausalContext, Entry, Sibling, Versions } from "../model/versions/versions.ts";
import type {
  ClientTime,
  ForwardedAtomic,
  ForwardedCommand,
  ForwardedPut,
  PutRequest,
  WireAdmin,
  WireChanges,
  WireGet,
  WirePut,
  WireRange,
  WireScan,
  WireSendTime,
  WireUpdate,
} from "./wire-commands.ts";

export type { ExpiringValue, RangeQuery, Reservation, WriteCaller } from "./wire-commands.ts";

/** What one owner has stored for a changed key. */
export interface ReportedState {
  readonly digest: Hash;
  /** Set by the key's first owner, or by its leader once a majority has the record. */
  readonly found: WireResultOf<"found"> | undefined;
  /** Orders the states of a consistent key, also after a delete. */
  readonly stamp?: string | undefined;
  /** Replaces the context of `found` on the way to a client. */
  readonly signedContext?: Uint8Array | undefined;
}

/** The part of a poll's result that `wantsStates` asks for. */
export interface StateReport {
  /** One for each key. Undefined if the watcher must read the key. */
  readonly states: readonly (ReportedState | undefined)[];
  /** The members for whose reports the watcher need not wait. */
  readonly lateNodes: readonly NodeId[];
  /** The least time between two polls. It grows with the node's number of busy watchers. */
  readonly pollIntervalMs: Millis;
}

/**
 * A command inside one process: the fields of both wire forms (wire-commands.ts), and the fields that
 * the process adds for its own use. The codec sends none of the latter.
 */
export type Command =
  | (WireGet & {
      /** Asks for `stored` in the result. */
      readonly wantsStored?: true | undefined;
    })
  | PutCommand
  | (Omit<WireUpdate, "update"> &
      WriteTimes & { readonly update: Update | RedisUpdate | TransactionStep | Resolve })
  | (ForwardedAtomic &
      WriteTimes & {
        /** Whether the caller has closed its connection since it sent the command. */
        readonly hasCallerClosed?: (() => boolean) | undefined;
      })
  | (WireScan & PageOrigin)
  | (WireRange & PageOrigin)
  | WireChanges
  | WireAdmin;

/**
 * A put that a node has received, from a client or from another node. The server has verified the
 * signature of its context. A key's owner adds its plan to this type (core/quorum/planned-put.ts).
 */
export interface PutCommand extends PutRequest, ForwardedPut {
  readonly sent?: SendTime | undefined;
  readonly readFirst?: ReadFirst | undefined;
  /** The preferred coordinator: the replica that replied first to the preceding read. */
  readonly fastest?: NodeId | undefined;
  /** The digest of the preceding read. Set if its counts were too large for the signed context. */
  readonly readDigest?: string | undefined;
}

interface WriteTimes extends ClientTime {
  readonly sent?: SendTime | undefined;
}

interface PageOrigin {
  /** The command as this node received it, which identifies its copies (core/requests/waits.ts). */
  readonly original?: object | undefined;
}

export interface StoredKey {
  readonly versions: Versions;
  /** The unexpired siblings, including those that hold no value. */
  readonly visible: readonly Sibling[];
  /** The siblings that a write of a number or a delete replaces (updates/counter-base.ts). */
  readonly counted: readonly CounterSibling[];
  /** False if only fallback nodes and incomplete replicas replied. */
  readonly isFromOwner: boolean;
}

interface WirePageEntry extends Entry {
  /** As in the result of a get. */
  readonly number?: NumberVerdict | undefined;
  /** The causal context for a write of the key. The listener sets it on all entries of a page, or none. */
  readonly signedContext?: Uint8Array;
}

export interface PageEntry extends WirePageEntry {
  /** As in the result of a get. The listener puts them in `signedContext`. */
  readonly counts?: CountsRead | undefined;
}

type ReadFirst = NonNullable<WirePut["readFirst"]> & {
  /** The set began on this node, and its operation is never attempted again. */
  readonly isOnlyAttempt?: true;
};

/** A send time inside a node. In a `request` event, the times are relative to that event. */
export interface SendTime extends WireSendTime {
  /** When the write reached this node. */
  readonly arrivedAt: Millis;
  /** No attempt on another node can have answered the caller. */
  readonly isAwaited: boolean;
}

/** A result as the codec sends it. */
export type WireResult =
  | {
      readonly kind: "found";
      readonly values: readonly Uint8Array[];
      readonly context: CausalContext;
      /** The owner that replied first: the preferred coordinator for the next put. */
      readonly fastest: NodeId;
      /** Too few up-to-date owners replied, so values may be missing. */
      readonly degraded: boolean;
      /** The write time (by the coordinator's clock) and actor of each value. */
      readonly written: readonly { readonly time: Millis; readonly actor: Actor }[];
      /** The expiry time of each value, 0 for never. */
      readonly expiries?: readonly Millis[] | undefined;
      /** Set if the values are decimal integers that do not merge by their text alone. */
      readonly number?: NumberVerdict | undefined;
      /** What the signed context must carry if the key may be a counter. Sent only between nodes. */
      readonly counts?: CountsRead | undefined;
      /** The value's version, in a consistent bucket. */
      readonly version?: string | undefined;
      /** Set if an `expire` gave the values their expiry time. A put that keeps that time repeats it. */
      readonly ttlRecord?: TtlRecordRead | undefined;
      /** Set if the value is a log's head that an append has written. */
      readonly logId?: LogId | undefined;
      readonly trace: string | undefined;
    }
  | {
      readonly kind: "stored";
      readonly context: CausalContext;
      readonly fastest: NodeId;
      readonly acks: number;
      /** As in the result of a get. */
      readonly counts?: CountsRead | undefined;
      /** The read of a set was degraded, so the write may not supersede every value. */
      readonly degraded?: true | undefined;
      /** The version of the write, if it changed a key in a consistent bucket. */
      readonly version?: string | undefined;
      /** The total after an increment. For a delete or an expire, 1 if the key had a value, else 0. */
      readonly count?: number | undefined;
      /** For the transactions of a Redis update. If it has none, `version` is the key's revision. */
      readonly replies?: readonly TransactionReplies[] | undefined;
      readonly trace: string | undefined;
    }
  | {
      readonly kind: "page";
      readonly entries: readonly WirePageEntry[];
      /** The number of keys in the page, if the command had `countOnly`. `entries` is then empty. */
      readonly count?: number | undefined;
      /** The next page starts after this key. Undefined at the end of the partition or range. */
      readonly next: Key | undefined;
      /** The ID of the view that the page was read from, if that is still open. */
      readonly view?: string | undefined;
      /** True if a row read had too few complete owners, so that the page may lack rows. */
      readonly degraded?: boolean | undefined;
    }
  | ({ readonly kind: "changes"; readonly report?: StateReport | undefined } & Changes)
  | {
      readonly kind: "atomic";
      readonly results: readonly OperationResult[];
      /** For a batch, one entry for each part. With `idempotency`, the error of an operation. */
      readonly failures?: readonly (PartFailure | undefined)[] | undefined;
      /** The result is the stored response of an earlier request. Sent only between nodes. */
      readonly isReplayed?: true | undefined;
      /** For the `redis` part of the command. */
      readonly replies?: readonly TransactionReplies[] | undefined;
    }
  | ({
      readonly kind: "step";
      /** The size of the value, if that alone has refused a lock or a read. */
      readonly valueBytes?: number | undefined;
    } & StepResult)
  | { readonly kind: "answer"; readonly json: string }
  | Failed;

/** A result inside one process. A get and a page have further fields, which the codec does not send. */
export type Result =
  | Exclude<WireResult, { readonly kind: "found" | "page" }>
  | (WireResultOf<"found"> & {
      /** The replicas' merged versions, if the get had `wantsStored`. */
      readonly stored?: StoredKey | undefined;
    })
  | (Omit<WireResultOf<"page">, "entries"> & { readonly entries: readonly PageEntry[] });

export type WireResultOf<K extends Result["kind"]> = Extract<WireResult, { readonly kind: K }>;
export type CommandOf<K extends Command["kind"]> = Extract<Command, { readonly kind: K }>;
export type ResultOf<K extends Result["kind"]> = Extract<Result, { readonly kind: K }>;
export type UpdateCommand = CommandOf<"update">;
export type AtomicCommand = CommandOf<"atomic">;
/** The commands that go to the key's first usable owner. */
export type OwnerCommand = CommandOf<"get" | "update">;
export type ResultCallback = (result: Result) => void;

/** The properties of a kind of command that the client, the server and the core act on. */
interface Traits {
  /**
   * Also the role that a data command needs. A `write` is forwarded to an owner and may be applied
   * despite an error. It is retried, so it must carry an operation ID.
   */
  readonly access: "read" | "write" | "admin";
  /** When the client sends a second attempt: if the request is slow, or only if the node is silent. */
  readonly hedge: "if-slow" | "if-silent" | "never";
  /** The values of the `op` label under which the request metrics count the command. */
  readonly ops: readonly string[];
}

export const commandTraits = {
  get: { access: "read", hedge: "if-slow", ops: ["get"] },
  put: { access: "write", hedge: "if-slow", ops: ["put", "delete"] },
  update: {
    access: "write",
    // Only if it is deduplicated.
    hedge: "if-silent",
    ops: ["put", "delete", "increment", "expire", "patch", "resolve"],
  },
  // Hedged only if it just reads.
  atomic: { access: "write", hedge: "if-silent", ops: ["atomic"] },
  scan: { access: "read", hedge: "if-silent", ops: ["scan"] },
  range: { access: "read", hedge: "if-silent", ops: ["scan", "get"] },
  // The request metrics omit polls, because their wait is not latency.
  changes: { access: "read", hedge: "never", ops: [] },
  // Admin commands can run for a long time and are not idempotent.
  admin: { access: "admin", hedge: "never", ops: ["admin"] },
} as const satisfies Record<Command["kind"], Traits>;

type CommandWithAccess<Access> = {
  [K in Command["kind"]]: (typeof commandTraits)[K]["access"] extends Access ? CommandOf<K> : never;
}[Command["kind"]];
export type WriteCommand = CommandWithAccess<"write">;

export function isRead(command: Command): command is CommandWithAccess<"read"> {
  return commandTraits[command.kind].access === "read";
}

export function isWrite(command: Command): command is WriteCommand {
  return commandTraits[command.kind].access === "write";
}

/** True for a get, and for a Redis update or a transaction that only reads. These can be repeated. */
export function isReadOnly(command: Command): boolean {
  if (command.kind === "atomic")
    return command.redis?.update.isReadOnly ?? command.operations.every(({ update }) => !update);
  if (command.kind !== "update") return isRead(command);
  if (command.update.kind === "read") return true;
  return command.update.kind === "redis" && command.update.isReadOnly;
}

/** Whether the command may be sent again after an attempt that may have been applied. */
export function isRepeatable(command: Command, isConsistent: boolean): boolean {
  if (!isWrite(command) || isReadOnly(command) || isResolve(command)) return true;
  // Only an ordinary key remembers operation IDs.
  if (isConsistent || command.kind === "atomic") return false;
  return command.kind === "put" || isDeduplicated(command.update);
}

export function isResolve(command: Command): boolean {
  return command.kind === "update" && command.update.kind === "resolve";
}

/** True if a receipt always has the write's whole result, so that nothing is lost with its reply. */
export function hasSmallResult(command: Command): boolean {
  return command.kind === "put" || (command.kind === "update" && command.update.kind !== "redis");
}

/** The commands that a batch can carry. */
export type KeyCommand = Extract<Command, { readonly key: Key }>;

export function isKeyCommand(command: Command): command is KeyCommand {
  return "key" in command;
}

export function opOf(command: Command): (typeof commandTraits)[Command["kind"]]["ops"][number] {
  if (command.kind === "update") {
    if (isStepOrRead(command.update)) return "atomic";
    const { kind } = command.update;
    return isReadOnly(command) ? "get" : kind === "set" || kind === "redis" ? "put" : kind;
  }
  if (command.kind === "range" && command.keys !== undefined) return "get";
  if (command.kind === "range" || command.kind === "changes") return "scan";
  return command.kind === "put" && command.value === undefined ? "delete" : command.kind;
}

export type Mutable<T> = { -readonly [K in keyof T]: T[K] };

/** `operations` must not be empty. */
export function atomicCommand(
  operations: readonly KeyOperation[],
  operation: Operation,
  deadlineMs: number,
): AtomicCommand {
  const { key } = operations.reduce((a, b) => (compare(b.key.bytes, a.key.bytes) < 0 ? b : a));
  return { kind: "atomic", key, operations, operation, deadlineMs };
}

/**
 * Converts the send time of a write that arrives at `now` to a clock that is `byMs` ahead. A write from
 * another node is not awaited, because that node may have sent it to a second owner too.
 */
export function shiftSendTime<C extends Command>(command: C, byMs: Millis, now: Millis): C;
export function shiftSendTime(command: ForwardedCommand, byMs: Millis, now: Millis): Command;
export function shiftSendTime(given: ForwardedCommand, byMs: Millis, now: Millis): Command {
  // A forwarded command lacks only `arrivedAt` and `isAwaited`, which the copy gets below.
  const command = given as Command;
  if (!isWrite(command) || command.sent === undefined) return command;
  const { at, deadlineAt, caller, isAwaited = false } = command.sent;
  const sent = { at: at + byMs, deadlineAt: deadlineAt + byMs, arrivedAt: now, caller, isAwaited };
  return { ...command, sent };
}

/** The size of the values that a result carries. */
export function resultBytesOf(result: Result): number {
  let bytes = 0;
  if (result.kind === "found") for (const value of result.values) bytes += value.length;
  else if (result.kind === "page") {
    for (const { versions } of result.entries)
      for (const { value } of versions.siblings) bytes += value.length;
  } else if (result.kind === "atomic")
    for (const { value } of result.results) bytes += value?.length ?? 0;
  else result.kind satisfies "stored" | "step" | "changes" | "answer" | "failed";
  return bytes;
}
