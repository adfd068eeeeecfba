/** The table of extension fields. docs/internals/protocol.md describes each tag. */

import { changeKinds } from "../../../native-free-engine/base/change-log.ts";
import type { HealthReport } from "../../model/base/health.ts";
import type { Actor } from "../../model/base/ids.ts";
import type { Key } from "../../model/base/key.ts";
import {
  bucketsMax,
  pageKeysMax,
  repeatedOperationsMax,
  siblingSetMax,
} from "../../model/base/limits.ts";
import type { ScanFilter } from "../../model/base/scan-filter.ts";
import { waitCauses } from "../../model/base/wait-causes.ts";
import type { RingState } from "../../model/ring/ring-state.ts";
import type { NumberVerdict } from "../../model/updates/counter.ts";
import type { LockedKey } from "../../model/updates/transaction-step.ts";
import type { Expire } from "../../model/updates/update.ts";
import { toSortedDots } from "../../model/versions/gc-watermark.ts";
import { putRoles } from "../../model/versions/sibling.ts";
import { isWrite, type WireResult, type WireResultOf } from "../commands.ts";
import type { Message, MessageOf } from "../messages.ts";
import {
  type ClientWriteCommand,
  type ForwardedCommand,
  type ForwardedWriteCommand,
  type WireCommand,
  writeCallers,
} from "../wire-commands.ts";
import { partFailures, partSizes } from "./atomic.ts";
import { hash, varints } from "./background-messages.ts";
import { healthReport } from "./health.ts";
import { encodedKeyBytesMin, readBucket, readKey, writeKey } from "./key.ts";
import type { MessageKind } from "./kinds.ts";
import { block, type Codec, list, oneOf, optional, struct, text, varint } from "./layout.ts";
import { snapshotPlan, viewRequest } from "./range.ts";
import type { WireReader } from "./reader.ts";
import { readRedisReplies, redisAtomic, writeRedisReplies } from "./redis.ts";
import {
  hasCreationEpochs,
  readConsistency,
  readCreationEpochs,
  recentRemovals,
  replicaEpochs,
  writeConsistency,
  writeCreationEpochs,
} from "./ring.ts";
import { readInteger, writeInteger } from "./update.ts";
import {
  counterBaseCodec,
  countsRead,
  logIdCodec,
  retriedOperation,
  watermarkCounters,
} from "./versions.ts";
import { stateReport } from "./watch-states.ts";
import { idempotency, idempotentResponse, laneSequences, writeId } from "./write-id.ts";
import type { WireWriter } from "./writer.ts";

/** The messages that can have a field. */
interface Scope {
  readonly kinds: readonly MessageKind[];
  /** The kinds of the message's command or result. Default: all. */
  readonly bodyKinds?: readonly string[] | undefined;
}

export interface Field extends Scope {
  readonly tag: number;
  /** Set if the field carries this property of the message's command or result. */
  readonly bodyProperty?: PropertyKey;
  /** Writes the field's content. Returns false if the message does not set the field. */
  write(writer: WireWriter, message: Message): boolean;
  /** Returns false, and reads nothing, if the message cannot have the field. */
  read(reader: WireReader, message: Message): boolean;
}

/** The object in a message that a field extends. */
interface Part<T> extends Scope {
  /** Set for the message's command or result. */
  readonly isBody?: true;
  of(message: Message): T | undefined;
}

/** Unlike a plain `Codec`, it may need the part to decode the value. */
interface FieldCodec<V, T = unknown> {
  write(writer: WireWriter, value: V): void;
  read(reader: WireReader, part: T): V;
}

/** The leaves of a Merkle tree. Clients load this codec, but not the tree. */
const leavesMax = 1_024;

const flag: FieldCodec<true> = { write: () => undefined, read: () => true };
const time: FieldCodec<number> = {
  ...varint,
  write: (w, at) => w.varint(Math.max(0, Math.round(at))),
};
const forwardPath = struct({ isRelayed: oneOf([false, true], "relay flag"), refusedBy: varints });
const unmergedEntry = struct({ index: varint, isTooLarge: oneOf([false, true], "size flag") });
const changeKind = oneOf(Object.values(changeKinds), "change kind");
const peerKey: Codec<Key> = { write: writeKey, read: readKey };
const actor: Codec<Actor> = { write: (w, id) => w.hex(id, 8), read: (r) => r.actor() };
const countRule = struct({
  isConsistent: oneOf([false, true], "consistency flag"),
  countMax: varint,
});
const digestPage = struct({ from: hash, before: optional(hash, "end flag"), limit: varint, hash });
const reservation = struct({ id: varint, durationMs: varint, ageMs: varint });
const olderSibling = struct({ expiresAt: varint, value: block });

const ttlRecord = struct({
  dot: struct({ actor, counter: varint }),
  expiresAt: varint,
  version: varint,
  since: varint,
});

const operationIds = list(retriedOperation, 5, repeatedOperationsMax);

const numberVerdict: Codec<NumberVerdict> = {
  write: (w, number) => {
    w.u8(Number(number !== "conflict"));
    if (number !== "conflict") writeInteger(w, number);
  },
  read: (r) => (r.u8Below(2, "number flag") === 1 ? readInteger(r) : "conflict"),
};
const optionalVerdict = optional(numberVerdict, "verdict flag");
const optionalCounts = optional(countsRead, "counts flag");

const ring: Part<RingState> = {
  kinds: ["promise", "accept", "ring", "ring-news"],
  of: ringStateOf,
};
const scanFilter: Part<ScanFilter> = {
  kinds: ["list"],
  of: (one) => (one.kind === "list" ? one.filter : undefined),
};
const health: Part<HealthReport> = {
  kinds: ["ping", "pong"],
  of: (one) => (one.kind === "ping" || one.kind === "pong" ? one.health : undefined),
};
const lockedKey: Part<LockedKey> = {
  kinds: ["forward-reply"],
  bodyKinds: ["step"],
  of: (one) => (resultOf(one) as WireResultOf<"step">).locked,
};
const forwardedExpire: Part<Expire> = {
  kinds: ["forward"],
  bodyKinds: ["update"],
  of: (one) => {
    const found = commandOf(one);
    return found?.kind === "update" && found.update.kind === "expire" ? found.update : undefined;
  },
};
const bucketNames = list({ write: text.write, read: readBucket }, 1, bucketsMax);
const put = command("put");
const relayedChanges = { ...result("changes"), kinds: ["forward-reply"] } as const;
const forwardedPut = forwarded("put");
const forwardedWrite = writeIn<ForwardedWriteCommand>("forward");
const sendTime = { kinds: forwardedWrite.kinds, of: (m: Message) => forwardedWrite.of(m)?.sent };

/** A tag appears once for each part that it extends. */
export const extensionFields: readonly Field[] = [
  property(1, result("found"), "expiries", {
    write: (w, times) => {
      for (const at of times) w.varint(at);
    },
    read: (r, { values }) => values.map(() => r.varint()),
  }),
  property(2, ring, "protocol", varint),
  property(3, command("scan"), "keysOnly", flag),
  property(4, put, "expiresAt", varint),
  property(5, put, "writtenAt", varint),
  property(6, put, "olderSiblings", list(olderSibling, 2, siblingSetMax)),
  property(8, put, "readFirst", {
    write: (w, { r = 0 }) => w.varint(r),
    read: (r) => ({ r: r.varint() || undefined }),
  }),
  property(9, result("stored"), "degraded", flag),
  property(11, message("pong", "watch-ring", "ring-news", "range-reply"), "wallTime", varint),
  property(13, forwardedWrite, "sent", {
    write: (w, { at, deadlineAt }) => {
      time.write(w, at);
      time.write(w, deadlineAt);
    },
    read: (r) => {
      const [at, deadlineAt] = [r.varint(), r.varint()];
      // Field 37 follows, and replaces the caller.
      return { at, deadlineAt, caller: "unknown" } as const;
    },
  }),
  property(15, command("get"), "watermark", {
    write: (w, watermark) => w.u8(Number(watermark === "wanted")),
    read: (r) => (r.u8Below(2, "watermark flag") ? "wanted" : "unwanted"),
  }),
  property(15, message("read"), "wantsWatermark", flag),
  property(15, message("read-reply"), "watermark", {
    write: (w, watermark) => watermarkCounters.write(w, toSortedDots(watermark)),
    read: (r) => new Map(watermarkCounters.read(r).map((dot) => [dot.actor, dot.counter])),
  }),
  property(17, message("list"), "filter", {
    write: (w, { bucket, prefix, keysOnly }) => {
      w.u8(Number(keysOnly) | (bucket === undefined ? 0 : 2));
      if (bucket !== undefined) w.text(bucket);
      w.block(prefix);
    },
    read: (r) => {
      const flags = r.u8Below(4, "filter flags");
      const bucket = (flags & 2) === 0 ? undefined : readBucket(r);
      return { bucket, prefix: r.block(), keysOnly: (flags & 1) !== 0 };
    },
  }),
  property(19, message("list-reply"), "scannedTo", peerKey),
  property(25, message("transfer-ask"), "leafHashes", list(hash, 8, leavesMax)),
  property(25, message("transfer-close"), "equalLeaves", block),
  field(27, ring, ({ buckets }) => buckets.some(({ consistency }) => consistency), {
    write: writeConsistency,
    read: readConsistency,
  }),
  property(29, result("found", "stored"), "version", text),
  property(31, result("stored"), "count", { write: writeInteger, read: readInteger }),
  property(33, result("stored", "atomic"), "replies", {
    write: writeRedisReplies,
    read: readRedisReplies,
  }),
  property(35, message("forward", "probe", "pong", "watch-ring"), "clock", time),
  property(35, writeIn<ClientWriteCommand>("request"), "clientClock", time),
  property(37, sendTime, "caller", oneOf(writeCallers, "caller")),
  property(39, command("get"), "atOwner", flag),
  property(41, message("filled"), "syncing", varints),
  property(43, message("rounds"), "wantsReply", flag),
  property(44, command("get", "range"), "watchDc", text),
  property(51, command("scan", "range"), "wantsContexts", flag),
  field(51, result("page"), ({ entries }) => entries[0]?.signedContext !== undefined, {
    write: (w, { entries }) => {
      for (const { signedContext } of entries) w.block(signedContext!);
    },
    read: (r, { entries }) => {
      for (const entry of entries) Object.assign(entry, { signedContext: r.block() });
    },
  }),
  field(53, ring, hasCreationEpochs, { write: writeCreationEpochs, read: readCreationEpochs }),
  property(55, result("failed"), "index", varint),
  property(57, ring, "replicaEpochs", replicaEpochs),
  property(60, command("range"), "snapshot", snapshotPlan),
  property(60, message("range"), "snapshot", varint),
  property(61, scanFilter, "skipped", {
    write: (w, names) => bucketNames.write(w, [...names]),
    read: (r) => new Set(bucketNames.read(r)),
  }),
  property(62, command("scan", "range"), "r", varint),
  property(63, command("scan", "range"), "countOnly", flag),
  property(63, result("page"), "count", varint),
  property(64, message("hints-reply", "tree-close"), "unmerged", list(unmergedEntry, 2)),
  property(64, message("loose"), "unmergedActors", list(actor, 8)),
  property(66, message("range"), "keys", list(peerKey, encodedKeyBytesMin, pageKeysMax)),
  property(66, message("range-reply"), "isLookup", flag),
  property(67, message("range"), "skipsExpiredAt", varint),
  property(67, message("range-reply"), "gcRounds", varint),
  property(68, message("range-reply"), "omitsDeletes", flag),
  property(69, forwardedPut, "counterBase", counterBaseCodec),
  property(70, message("range"), "countRule", countRule),
  property(70, message("range-reply"), "counted", struct({ count: varint, digest: hash })),
  property(71, message("range"), "isForWatch", flag),
  property(72, command("range"), "strict", flag),
  property(72, message("range"), "isVote", flag),
  property(72, message("range-reply"), "isCatchingUp", flag),
  property(72, result("page"), "degraded", flag),
  property(73, command("range"), "isSloppy", flag),
  property(73, message("range-reply"), "isDiskFull", flag),
  property(74, message("tree-leaves"), "page", digestPage),
  property(75, message("tree-leaves"), "next", hash),
  property(75, message("transfer-chunk"), "progress", struct({ read: varint, total: varint })),
  property(76, message("tree-leaves"), "isEqual", flag),
  property(81, message("ping", "pong"), "health", healthReport),
  property(83, message("forward"), "path", forwardPath),
  property(84, forwarded("atomic"), "redis", redisAtomic),
  property(85, { ...result("step"), kinds: ["forward-reply"] }, "valueBytes", varint),
  property(87, command("changes"), "wantsStates", flag),
  property(87, result("changes"), "report", stateReport),
  property(100, command("put", "update"), "earlierIds", operationIds),
  property(101, put, "role", oneOf(putRoles, "role")),
  property(101, result("found"), "number", numberVerdict),
  field(101, result("page"), ({ entries }) => entries.some(({ number }) => number !== undefined), {
    write: (w, { entries }) => {
      for (const { number } of entries) optionalVerdict.write(w, number);
    },
    read: (r, { entries }) => {
      for (const entry of entries) Object.assign(entry, { number: optionalVerdict.read(r) });
    },
  }),
  property(102, command("put", "update"), "replaces", operationIds),
  property(103, forwardedPut, "hasExactBase", flag),
  property(103, { ...result("found", "stored"), kinds: ["forward-reply"] }, "counts", countsRead),
  field(
    103,
    relayedChanges,
    ({ report }) => report?.states.some((one) => one?.found?.counts) === true,
    {
      write: (w, { report }) => {
        for (const state of report!.states) optionalCounts.write(w, state?.found?.counts);
      },
      read: (r, { report }) => {
        for (const state of report?.states ?? []) {
          const counts = optionalCounts.read(r);
          if (state?.found !== undefined) Object.assign(state.found, { counts });
        }
      },
    },
  ),
  property(105, result("failed"), "lowId", struct({ highestAt: varint, wallTime: varint })),
  property(110, command("atomic"), "partSizes", partSizes),
  property(110, result("atomic"), "failures", partFailures),
  property(111, command("get"), "reservation", reservation),
  property(111, command("put", "update"), "reservationId", varint),
  property(113, put, "followsExpiry", flag),
  property(121, message("forward"), "caller", varint),
  property(123, health, "fullForMs", varint),
  property(124, command("put", "update", "atomic"), "writeId", writeId),
  property(
    123,
    message("forward-reply", "list-reply", "range-reply"),
    "waited",
    struct({ cause: oneOf(waitCauses, "cause of a wait"), nodes: varints, ms: varint }),
  ),
  property(125, result("changes"), "kinds", {
    write: (w, kinds) => {
      for (const kind of kinds) changeKind.write(w, kind);
    },
    read: (r, { keys }) => keys.map(() => changeKind.read(r)),
  }),
  property(126, lockedKey, "fences", laneSequences),
  property(127, forwarded("atomic"), "idempotency", idempotency),
  property(127, { ...result("atomic"), kinds: ["forward-reply"] }, "isReplayed", flag),
  property(127, lockedKey, "response", idempotentResponse),
  field(171, forwardedExpire, ({ expiresAt }) => expiresAt !== undefined, {
    write: (w, { expiresAt }) => time.write(w, expiresAt!),
    read: (r, expire) => Object.assign(expire, { expiresAt: r.varint() }),
  }),
  property(131, result("found"), "logId", logIdCodec),
  property(133, result("found"), "ttlRecord", ttlRecord),
  property(133, put, "ttlRecord", ttlRecord),
  property(181, ring, "recentRemovals", recentRemovals),
  property(186, message("transfer-ask"), "partitions", varints),
  property(186, message("transfer-chunk"), "rounds", varints),
  property(187, message("transfer-close"), "prefersKeyOrder", flag),
  property(191, command("range"), "view", viewRequest),
  property(191, result("page"), "view", text),
  property(193, command("range"), "keys", list(block, 1, pageKeysMax)),
];

function field<T>(
  tag: number,
  { kinds, bodyKinds, of }: Part<T>,
  isSet: (part: T) => boolean,
  codec: { write(writer: WireWriter, part: T): void; read(reader: WireReader, part: T): void },
): Field {
  return {
    tag,
    kinds,
    bodyKinds,
    write: (writer, message) => {
      const part = of(message);
      if (part === undefined || !isSet(part)) return false;
      codec.write(writer, part);
      return true;
    },
    read: (reader, message) => {
      const part = of(message);
      if (part !== undefined) codec.read(reader, part);
      return part !== undefined;
    },
  };
}

/** A field that carries one property, unless that is undefined or false. */
function property<T, K extends keyof T>(
  tag: number,
  part: Part<T>,
  name: K,
  codec: NoInfer<FieldCodec<Exclude<T[K], undefined | false>, T>>,
): Field {
  const carrier = field(tag, part, (one) => (one[name] ?? false) !== false, {
    write: (writer, one) => codec.write(writer, one[name] as Exclude<T[K], undefined | false>),
    read: (reader, one) => {
      one[name] = codec.read(reader, one);
    },
  });
  return part.isBody ? { ...carrier, bodyProperty: name } : carrier;
}

/** The caller selects fields by their scope, so this part and the next ones need no check. */
function message<K extends MessageKind>(...kinds: K[]): Part<MessageOf<K>> {
  return { kinds, of: (one) => one as MessageOf<K> };
}

function command<K extends WireCommand["kind"]>(
  ...kinds: K[]
): Part<Extract<WireCommand, { kind: K }>> {
  const of = (one: Message) => commandOf(one) as Extract<WireCommand, { kind: K }>;
  return { kinds: ["request", "forward"], bodyKinds: kinds, isBody: true, of };
}

function forwarded<K extends WireCommand["kind"]>(
  kind: K,
): Part<Extract<ForwardedCommand, { kind: K }>> {
  const of = (one: Message) => commandOf(one) as Extract<ForwardedCommand, { kind: K }>;
  return { kinds: ["forward"], bodyKinds: [kind], isBody: true, of };
}

/** `W` is the type of the writes in a message of this kind. */
function writeIn<W extends WireCommand>(kind: "request" | "forward"): Part<W> {
  const of = (one: Message): W | undefined => {
    const found = commandOf(one);
    return found && isWrite(found) ? (found as W) : undefined;
  };
  return { kinds: [kind], isBody: true, of };
}

function result<K extends WireResult["kind"]>(
  ...kinds: K[]
): Part<Extract<WireResult, { kind: K }>> {
  const of = (one: Message) => resultOf(one) as Extract<WireResult, { kind: K }>;
  return { kinds: ["result", "forward-reply"], bodyKinds: kinds, isBody: true, of };
}

export function resultOf(message: Message): WireResult | undefined {
  return message.kind === "result" || message.kind === "forward-reply" ? message.result : undefined;
}

export function commandOf(message: Message): WireCommand | undefined {
  return message.kind === "request" || message.kind === "forward" ? message.command : undefined;
}

function ringStateOf(message: Message): RingState | undefined {
  switch (message.kind) {
    case "promise":
      return message.accepted?.state;
    case "accept":
    case "ring":
    case "ring-news":
      return message.state;
    default:
      return undefined;
  }
}
