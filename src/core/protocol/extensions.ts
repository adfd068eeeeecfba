/**
 * Extension fields. From protocol version 2, any message may end with fields of the form
 * (varint tag, length-prefixed bytes), in ascending tag order. A receiver skips an unknown odd tag.
 * An even tag changes the meaning of the message, so a receiver that does not know it must not
 * act on the message.
 */

import { siblingSetMax } from "../base/limits.ts";
import {
  type Command,
  type CommandOf,
  type ExpiringValue,
  isWrite,
  type PageEntry,
  type Result,
  versionRequiredByCommand,
  writeCallers,
} from "../commands.ts";
import type { Message, MessageOf } from "../messages.ts";
import { clusterProtocolOf, type RingState } from "../ring/ring-state.ts";
import { toSortedDots } from "../versions/gc-watermark.ts";
import { readBucket, readKey, writeKey } from "./key.ts";
import { isInGroup } from "./kinds.ts";
import { UnsupportedError, type WireReader } from "./reader.ts";
import { readRedisReplies, writeRedisReplies } from "./redis.ts";
import { readConsistency, writeConsistency } from "./ring.ts";
import { readDots, writeDots } from "./tombstone-gc.ts";
import { readTransferLeaves, writeTransferLeaves } from "./transfer.ts";
import { readInteger, writeInteger } from "./update.ts";
import { WireWriter } from "./writer.ts";

const tags = {
  expiries: 1,
  clusterProtocol: 2,
  keysOnly: 3,
  expiresAt: 4,
  writtenAt: 5,
  olderSiblings: 6,
  readFirst: 8,
  degraded: 9,
  wallTime: 11,
  sent: 13,
  watermark: 15,
  filter: 17,
  scannedTo: 19,
  transferLeaves: 25,
  consistency: 27,
  version: 29,
  count: 31,
  redisReplies: 33,
  clock: 35,
  caller: 37,
  atOwner: 39,
  syncing: 41,
  wantsReply: 43,
  contexts: 51,
} as const;

/**
 * Returns the oldest protocol version that can carry the message without changing its meaning. A
 * ring sent between nodes needs the cluster's protocol, because voters must see identical rings. A
 * ring sent to a client needs only version 1, because the client uses it only for routing.
 */
export function versionRequiredBy(message: Message): number {
  if (message.kind === "write-batch" || message.kind === "write-batch-reply") return 2;
  if (message.kind === "read-batch" || message.kind === "read-batch-reply") return 2;
  if (message.kind === "request-batch" || isInGroup(message, "owner")) return 3;
  if (message.kind === "range" || message.kind === "range-reply") return 3;
  const command = commandOf(message);
  if (command !== undefined) return versionRequiredByCommand(command);
  const ring = message.kind === "ring-news" ? undefined : ringStateOf(message);
  return ring === undefined ? 1 : clusterProtocolOf(ring);
}

export function writeExtensions(writer: WireWriter, message: Message): void {
  if (message.kind === "result" || message.kind === "forward-reply") {
    writeResultFields(writer, message.result);
    return;
  }
  if ((message.kind === "pong" || message.kind === "watch-ring") && message.wallTime !== undefined)
    writeNumbers(writer, tags.wallTime, [message.wallTime]);
  const protocol = ringStateOf(message)?.protocol;
  if (protocol !== undefined) writeNumbers(writer, tags.clusterProtocol, [protocol]);
  const command = commandOf(message);
  if (command?.kind === "scan" && command.keysOnly) writeNumbers(writer, tags.keysOnly, []);
  const put = command?.kind === "put" ? command : undefined;
  if (put?.expiresAt !== undefined) writeNumbers(writer, tags.expiresAt, [put.expiresAt]);
  if (put?.writtenAt !== undefined) writeNumbers(writer, tags.writtenAt, [put.writtenAt]);
  if (put?.olderSiblings !== undefined) writeSiblings(writer, put.olderSiblings);
  if (put?.readFirst !== undefined) writeNumbers(writer, tags.readFirst, [put.readFirst.r ?? 0]);
  if (message.kind === "forward" && isWrite(message.command) && message.command.sent) {
    const { at, deadlineAt } = message.command.sent;
    writeNumbers(writer, tags.sent, [toWireTime(at), toWireTime(deadlineAt)]);
  }
  writeWatermark(writer, message);
  writeScanFields(writer, message);
  const ring = ringStateOf(message);
  if (ring?.buckets.some(({ consistency }) => consistency)) {
    scratch.at = 0;
    writeConsistency(scratch, ring);
    writeField(writer, tags.consistency, scratch);
  }
  if (message.kind === "transfer-ask" || message.kind === "transfer-close") {
    scratch.at = 0;
    if (writeTransferLeaves(scratch, message)) writeField(writer, tags.transferLeaves, scratch);
  }
  writeClockFields(writer, message);
  if (command?.kind === "get" && command.atOwner) writeNumbers(writer, tags.atOwner, []);
  if (message.kind === "filled" && message.syncing !== undefined)
    writeNumbers(writer, tags.syncing, [message.syncing.length, ...message.syncing]);
  if (message.kind === "rounds" && message.wantsReply) writeNumbers(writer, tags.wantsReply, []);
  if (isListing(command) && command.wantsContexts) writeNumbers(writer, tags.contexts, []);
}

/** Writes the sender's monotonic time, and what it knows about the caller of a forwarded write. */
function writeClockFields(writer: WireWriter, message: Message): void {
  const command = commandOf(message);
  const write = command !== undefined && isWrite(command) ? command : undefined;
  const clock =
    message.kind === "request" ? write?.clientClock : hasClock(message) ? message.clock : undefined;
  if (clock !== undefined) writeNumbers(writer, tags.clock, [toWireTime(clock)]);
  if (message.kind === "forward" && write?.sent !== undefined)
    writeNumbers(writer, tags.caller, [writeCallers.indexOf(write.sent.caller)]);
}

function readClockField(reader: WireReader, tag: number, message: Message): boolean {
  const command = commandOf(message);
  const write = command !== undefined && isWrite(command) ? command : undefined;
  if (tag === tags.clock && hasClock(message)) mutable(message).clock = reader.varint();
  else if (tag === tags.clock && write !== undefined) mutable(write).clientClock = reader.varint();
  else if (tag === tags.caller && write?.sent !== undefined)
    mutable(write.sent).caller = writeCallers[reader.u8Below(writeCallers.length, "caller")]!;
  else return false;
  return true;
}

function hasClock(
  message: Message,
): message is MessageOf<"forward" | "probe" | "pong" | "watch-ring"> {
  const { kind } = message;
  return kind === "forward" || kind === "probe" || kind === "pong" || kind === "watch-ring";
}

function toWireTime(time: number): number {
  return Math.max(0, Math.round(time));
}

function isListing(command: Command | undefined): command is CommandOf<"scan" | "range"> {
  return command?.kind === "scan" || command?.kind === "range";
}

function writePageContexts(writer: WireWriter, entries: readonly PageEntry[]): void {
  if (entries[0]?.signedContext === undefined) return;
  const field = new WireWriter(64 * entries.length);
  for (const { signedContext } of entries) field.block(signedContext!);
  writeField(writer, tags.contexts, field);
}

function writeResultFields(writer: WireWriter, result: Result): void {
  if (result.kind === "page") writePageContexts(writer, result.entries);
  if (result.kind === "found") writeNumbers(writer, tags.expiries, result.expiries);
  else if (result.kind !== "stored") return;
  else if (result.degraded) writeNumbers(writer, tags.degraded, []);
  if (result.version !== undefined) {
    scratch.at = 0;
    scratch.text(result.version);
    writeField(writer, tags.version, scratch);
  }
  if (result.kind === "stored" && result.count !== undefined) {
    scratch.at = 0;
    writeInteger(scratch, result.count);
    writeField(writer, tags.count, scratch);
  }
  if (result.kind === "stored" && result.replies !== undefined) {
    // The shared buffer would keep the size of the largest reply.
    const field = new WireWriter(64);
    writeRedisReplies(field, result.replies);
    writeField(writer, tags.redisReplies, field);
  }
}

function readResultField(reader: WireReader, tag: number, result: Result): boolean {
  if (result.kind === "page" && tag === tags.contexts) {
    for (const entry of result.entries) mutable(entry).signedContext = reader.block();
    return true;
  }
  if (result.kind !== "found" && result.kind !== "stored") return false;
  if (tag === tags.version) mutable(result).version = reader.text();
  else if (tag === tags.expiries && result.kind === "found")
    mutable(result).expiries = result.values.map(() => reader.varint());
  else if (tag === tags.degraded && result.kind === "stored") mutable(result).degraded = true;
  else if (tag === tags.count && result.kind === "stored")
    mutable(result).count = readInteger(reader);
  else if (tag === tags.redisReplies && result.kind === "stored")
    mutable(result).replies = readRedisReplies(reader);
  else return false;
  return true;
}

/** Writes whether a read wants the GC watermark, or the watermark in the reply. */
function writeWatermark(writer: WireWriter, message: Message): void {
  const command = commandOf(message);
  if (command?.kind === "get") {
    const { watermark } = command;
    if (watermark !== undefined)
      writeNumbers(writer, tags.watermark, [Number(watermark === "wanted")]);
  } else if (message.kind === "read" && message.wantsWatermark) {
    writeNumbers(writer, tags.watermark, []);
  } else if (message.kind === "read-reply" && message.watermark !== undefined) {
    scratch.at = 0;
    writeDots(scratch, toSortedDots(message.watermark));
    writeField(writer, tags.watermark, scratch);
  }
}

function readWatermark(reader: WireReader, message: Message): boolean {
  const command = commandOf(message);
  if (command?.kind === "get") {
    mutable(command).watermark = reader.u8Below(2, "watermark flag") ? "wanted" : "unwanted";
  } else if (message.kind === "read") {
    mutable(message).wantsWatermark = true;
  } else if (message.kind === "read-reply") {
    mutable(message).watermark = new Map(readDots(reader).map((dot) => [dot.actor, dot.counter]));
  } else return false;
  return true;
}

/**
 * Reads the extension fields at the end of a message, and sets the known ones on `message`. The
 * fields of an entry in a batch end at tag 0.
 */
export function readExtensions(
  reader: WireReader,
  message: Message,
  until: "end" | "zero-tag" = "end",
): void {
  for (let previous = 0; until === "zero-tag" || reader.at < reader.end; ) {
    const tag = reader.varint();
    if (tag === 0 && until === "zero-tag") return;
    if (tag <= previous) reader.fail(`extension field ${tag} is out of order`);
    previous = tag;
    const length = reader.length();
    const end = reader.offset + length;
    if (!readField(reader, tag, message) && !readScanField(reader, tag, message)) {
      if (tag % 2 === 0) throw new UnsupportedError(reader.offset, `unknown required field ${tag}`);
      reader.at += length;
    }
    if (reader.offset !== end) reader.fail(`extension field ${tag} has the wrong length`);
  }
}

/** Writes the filter of a partition scan, or the position that the filtered scan reached. */
function writeScanFields(writer: WireWriter, message: Message): void {
  scratch.at = 0;
  if (message.kind === "list" && message.filter !== undefined) {
    const { bucket, prefix, keysOnly } = message.filter;
    scratch.u8(Number(keysOnly) | (bucket === undefined ? 0 : 2));
    if (bucket !== undefined) scratch.text(bucket);
    scratch.block(prefix);
    writeField(writer, tags.filter, scratch);
  } else if (message.kind === "list-reply" && message.scannedTo !== undefined) {
    writeKey(scratch, message.scannedTo);
    writeField(writer, tags.scannedTo, scratch);
  }
}

function readScanField(reader: WireReader, tag: number, message: Message): boolean {
  if (tag === tags.filter && message.kind === "list") {
    const flags = reader.u8Below(4, "filter flags");
    const bucket = (flags & 2) === 0 ? undefined : readBucket(reader);
    mutable(message).filter = { bucket, prefix: reader.block(), keysOnly: (flags & 1) !== 0 };
  } else if (tag === tags.scannedTo && message.kind === "list-reply") {
    mutable(message).scannedTo = readKey(reader);
  } else return false;
  return true;
}

/** Reads one extension field. Returns false if the tag is unknown for this kind of message. */
function readField(reader: WireReader, tag: number, message: Message): boolean {
  const ring = ringStateOf(message);
  const command = commandOf(message);
  const put = command?.kind === "put" ? command : undefined;
  if (message.kind === "result" || message.kind === "forward-reply")
    return readResultField(reader, tag, message.result);
  if (tag === tags.consistency && ring !== undefined) {
    readConsistency(reader, ring);
  } else if (tag === tags.clusterProtocol && ring !== undefined) {
    mutable(ring).protocol = reader.varint();
  } else if (tag === tags.keysOnly && command?.kind === "scan") {
    mutable(command).keysOnly = true;
  } else if (tag === tags.contexts && isListing(command)) {
    mutable(command).wantsContexts = true;
  } else if (tag === tags.expiresAt && put !== undefined) {
    mutable(put).expiresAt = reader.varint();
  } else if (tag === tags.writtenAt && put !== undefined) {
    mutable(put).writtenAt = reader.varint();
  } else if (tag === tags.olderSiblings && put !== undefined) {
    mutable(put).olderSiblings = Array.from({ length: reader.count(2, siblingSetMax) }, () => ({
      expiresAt: reader.varint(),
      value: reader.block(),
    }));
  } else if (tag === tags.readFirst && put !== undefined) {
    mutable(put).readFirst = { r: reader.varint() || undefined };
  } else if (tag === tags.wallTime && (message.kind === "pong" || message.kind === "watch-ring")) {
    mutable(message).wallTime = reader.varint();
  } else if (tag === tags.sent && message.kind === "forward" && isWrite(message.command)) {
    const [at, deadlineAt] = [reader.varint(), reader.varint()];
    // Releases before 0.4.0 omit the caller, and send no time to wait if it may have given up.
    const caller = deadlineAt > at ? "waiting" : "unknown";
    mutable(message.command).sent = { at, deadlineAt, arrivedAt: at, caller, isAwaited: false };
  } else if (tag === tags.atOwner && command?.kind === "get") {
    mutable(command).atOwner = true;
  } else if (tag === tags.clock || tag === tags.caller) {
    return readClockField(reader, tag, message);
  } else if (tag === tags.syncing && message.kind === "filled") {
    mutable(message).syncing = reader.varints();
  } else if (tag === tags.wantsReply && message.kind === "rounds") {
    mutable(message).wantsReply = true;
  } else if (tag === tags.transferLeaves) {
    return readTransferLeaves(reader, message);
  } else return tag === tags.watermark && readWatermark(reader, message);
  return true;
}

/** Reused by `writeNumbers`, which saves an allocation in every reply to a read. */
const scratch = new WireWriter();

function writeNumbers(writer: WireWriter, tag: number, numbers?: readonly number[]): void {
  if (numbers === undefined) return;
  scratch.at = 0;
  for (const number of numbers) scratch.varint(number);
  writeField(writer, tag, scratch);
}

function writeSiblings(writer: WireWriter, siblings: readonly ExpiringValue[]): void {
  const field = new WireWriter();
  field.count(siblings.length);
  for (const { expiresAt, value } of siblings) {
    field.varint(expiresAt);
    field.block(value);
  }
  writeField(writer, tags.olderSiblings, field);
}

function writeField(writer: WireWriter, tag: number, field: WireWriter): void {
  writer.varint(tag);
  writer.varint(field.at);
  writer.raw(field.bytes, field.at);
}

function commandOf(message: Message): Command | undefined {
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

function mutable<T>(value: T): { -readonly [K in keyof T]: T[K] } {
  return value;
}
