/**
 * Encodes and decodes the stored versions of a key. Numbers are varints of up to 53 bits, and
 * actors are indexes into the actor table.
 *
 *   record      first byte (1), receipts?, vector?, dots?, operations?, siblings
 *   receipts    length, bytes
 *   vector      2 × count + 1 if entries have times, then each: actor, counter, time?
 *   dots        count, then each: actor, counter
 *   operations  count, then each, newest first: 2 × time + 1 if retried, nonce (4);
 *               each time after the first is the difference from the previous one,
 *               and the time of a repeated operation has 2^48 added
 *   siblings    single: sibling, value to the end of the record
 *               otherwise: count, then each: flags (1), sibling, value length, value
 *   sibling     actor, counter, time, operation?, expiry?, time of the expiry change?, counter base?,
 *               field name?, role (1)?, time − since?
 *               a log's head has the code 126 as its role, and then: nonce (4), first entry
 *
 * The first byte's two high bits are one of the tags below, and its other bits are flags. After tombstone GC,
 * a record with one sibling has about 12 bytes of overhead.
 *
 * An entry (placement.ts) may start with a marker, which no record starts with:
 *
 *   key entry    1, record
 *   key entry    3, record; the key has no token entry
 *   token entry  2, the record's header: the record with each value replaced by its length
 */
import { valueBytesMax } from "../../../native-free-engine/base/limits.ts";
import { isBallot } from "../../model/versions/ballots.ts";
import {
  asRepeated,
  noOperations,
  type Operation,
  type OperationList,
  repeatedTimeOffset,
} from "../../model/versions/operations.ts";
import {
  hasOptionalData,
  logIdCode,
  type OptionalFields,
  type SiblingRole,
  siblingRoles,
  withOptionalFields,
} from "../../model/versions/sibling.ts";
import { emptyVector, type Vector, type VectorEntry } from "../../model/versions/vector.ts";
import {
  type Dot,
  type Sibling,
  type Versions,
  withReceipts,
} from "../../model/versions/versions.ts";
import { MalformedError, WireReader } from "../../protocol/codec/reader.ts";
import type { ActorIndex } from "./actor-table.ts";
import { RecordWriter } from "./record-writer.ts";

export type DecodedRecord =
  | { readonly kind: "versions"; readonly versions: Versions }
  | { readonly kind: "invalid"; readonly why: string };

interface EncodeOptions {
  readonly keepTimes: boolean;
  /** Avoids `roleExpirySetAtWrite`, which the release that wrote an unmigrated directory cannot decode. */
  readonly mayBeUnmigrated?: boolean;
}

export const recordMarker = 1;
export const headerMarker = 2;
const headerlessMarker = 3;

const headerTagMask = 0xc0;
/** The only sibling has the mark `followsExpiry`. With the tag, the mark takes no space. */
const followerTag = 0x00;
const plainTag = 0x40;
/** The only sibling has the role `overwrite`. With the tag, the role takes no space. */
const overwriteTag = 0x80;
const receiptsTag = 0xc0;
/** Header flags. Each `has` flag is set if the record contains that optional section. */
const hasVector = 1;
const hasDots = 2;
const hasOperations = 4;
const isSingleSibling = 8;
/** If a record has one sibling, the header byte stores the sibling's flags at this bit offset. */
const singleFlagsShift = 4;
const siblingHasOperation = 1;
const siblingExpires = 2;
const singleFlagsMask = siblingHasOperation | siblingExpires;
/** These do not fit in the header, so their record uses the layout for several siblings. */
const siblingHasExpirySetAt = 4;
const siblingHasCounterBase = 8;
const siblingHasField = 16;
const siblingHasRole = 32;
const siblingHasSince = 64;
const siblingFollowsExpiry = 128;
/**
 * Added to the role if `expirySetAt` equals the write time, as in a write whose call gave a TTL. The
 * sibling then omits that field, which saves 6 bytes.
 */
const roleExpirySetAtWrite = 128;

const recordWriter = new RecordWriter();
/** Headers have their own buffer, because one batch holds a record and its header. */
const headerWriter = new RecordWriter();
/** The writer of the running call. */
let writer = recordWriter;
/** True while a header is encoded or decoded. */
let omitsValues = false;
/** The values of a decoded header are views of this buffer. Nothing reads it, so it takes no physical memory. */
let zeros = new Uint8Array(1024);
const noBytes = new Uint8Array(0);
const reader = new WireReader(noBytes);
const noDots: readonly Dot[] = [];
const overwriteFields: OptionalFields = { role: "overwrite" };
const followerFields: OptionalFields = { followsExpiry: true };
const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/**
 * Encodes a key's versions. The next call overwrites the returned bytes. With `keepTimes`, the
 * record includes the time of each version vector entry.
 */
export function encodeRecord(
  versions: Versions,
  actors: ActorIndex,
  options: EncodeOptions,
): Uint8Array {
  return encode(versions, actors, options, undefined);
}

/** Like `encodeRecord`, with the marker of a key entry. Both functions use one buffer. */
export function encodeKeyEntry(
  versions: Versions,
  actors: ActorIndex,
  options: EncodeOptions,
  hasHeader = true,
): Uint8Array {
  return encode(versions, actors, options, hasHeader ? recordMarker : headerlessMarker);
}

/** Encodes a record's header, with its marker. Only the next call of this function overwrites the result. */
export function encodeHeader(
  versions: Versions,
  actors: ActorIndex,
  options: EncodeOptions,
): Uint8Array {
  return encode(versions, actors, options, headerMarker);
}

/** Whether a key entry that starts with this byte holds a record. */
export function isRecordMarker(byte: number | undefined): boolean {
  return byte === recordMarker || byte === headerlessMarker;
}

export function holdsHeaderlessRecord(keyEntry: Uint8Array | undefined): boolean {
  return keyEntry !== undefined && keyEntry.length > 0 && keyEntry[0] === headerlessMarker;
}

export function holdsRecord(keyEntry: Uint8Array | undefined): boolean {
  return keyEntry !== undefined && keyEntry.length > 0 && isRecordMarker(keyEntry[0]);
}

export function holdsHeader(tokenEntry: Uint8Array | undefined): boolean {
  return tokenEntry !== undefined && tokenEntry.length > 0 && tokenEntry[0] === headerMarker;
}

/**
 * Whether release 0.7.0 wrote the key entry for a record of 1,024 bytes or more. It then holds that record
 * with empty values. The entry of a small row starts with a zero byte instead, and is ignored.
 */
export function holdsOldHeader(keyEntry: Uint8Array): boolean {
  return keyEntry.length > 0 && keyEntry[0]! > headerlessMarker;
}

function encode(
  versions: Versions,
  actors: ActorIndex,
  options: EncodeOptions,
  marker: number | undefined,
): Uint8Array {
  omitsValues = marker === headerMarker;
  writer = omitsValues ? headerWriter : recordWriter;
  const { vector, dots, operations, siblings, receipts } = versions;
  const single = singleSiblingOf(versions);
  let header = single?.role === undefined ? plainTag : overwriteTag;
  if (single?.followsExpiry) header = followerTag;
  if (receipts !== undefined) header = receiptsTag;
  if (vector.length > 0) header |= hasVector;
  if (dots.length > 0) header |= hasDots;
  if (operations.length > 0) header |= hasOperations;
  if (single !== undefined)
    header |= isSingleSibling | ((flagsOf(single) & singleFlagsMask) << singleFlagsShift);
  writer.reset(encodedBytesMax(versions) + (receipts?.length ?? 0));
  if (marker !== undefined) writer.byte(marker);
  writer.byte(header);
  if (receipts !== undefined) writeBlock(receipts);
  if (vector.length > 0) writeVector(vector, actors, options.keepTimes);
  if (dots.length > 0) {
    writer.varint(dots.length);
    for (const dot of dots) writeDot(dot, actors);
  }
  if (operations.length > 0) writeOperations(operations);
  if (single === undefined) writeSiblings(siblings, actors, options);
  else {
    writeBasicFields(single, actors);
    if (omitsValues) writer.varint(single.value.length);
    else writer.bytes(single.value);
  }
  return writer.take();
}

/** Returns the only sibling, if the header byte can describe it. */
function singleSiblingOf({ siblings, receipts }: Versions): Sibling | undefined {
  const only = siblings.length === 1 ? siblings[0] : undefined;
  if (only === undefined || hasOptionalData(only) || only.logId !== undefined) return undefined;
  // A header has one tag.
  const { role, followsExpiry } = only;
  if (role === undefined && !followsExpiry) return only;
  if (receipts !== undefined) return undefined;
  return role === (followsExpiry ? undefined : "overwrite") ? only : undefined;
}

/**
 * Decodes the record in `bytes[start, end)`, so that a record in a block needs no copy or view. The
 * values are views of `bytes` and keep its buffer alive. A key entry's marker is skipped. A header is invalid.
 */
export function decodeRecord(
  bytes: Uint8Array,
  actors: ActorIndex,
  start = 0,
  end = bytes.length,
): DecodedRecord {
  omitsValues = false;
  return decode(
    bytes,
    actors,
    start < end && isRecordMarker(bytes[start]) ? start + 1 : start,
    end,
  );
}

/**
 * Decodes a record or a header. The values of a header have the right length, but are all zeros, so the
 * result serves only digests, statistics and listings of keys.
 */
export function decodeMetadata(bytes: Uint8Array, actors: ActorIndex): DecodedRecord {
  if (!holdsHeader(bytes)) return decodeRecord(bytes, actors);
  omitsValues = true;
  return decode(bytes, actors, 1, bytes.length);
}

/**
 * Whether the key entry in `bytes[start, end)` holds one consistent value without an expiry time, and nothing
 * else but receipts. It reads only the first fields, so a record for which it returns false may be one too.
 */
export function holdsLastingValue(
  bytes: Uint8Array,
  start: number,
  end: number,
  actors: ActorIndex,
): boolean {
  const first = bytes[start + 1]!;
  if (end - start < 3 || (first & ~headerTagMask) !== isSingleSibling) return false;
  let at = start + 2;
  if ((first & headerTagMask) === receiptsTag) {
    const length = shortVarintAt(bytes, at);
    if (length < 0) return false;
    at += (bytes[at]! < 128 ? 1 : 2) + length;
  }
  const index = at + 1 < end ? shortVarintAt(bytes, at) : -1;
  const actor = index < 0 ? undefined : actors.actorAt(index);
  return actor !== undefined && isBallot(actor);
}

/** Returns the varint at `bytes[at]`, or -1 if it has over two bytes. */
function shortVarintAt(bytes: Uint8Array, at: number): number {
  const low = bytes[at]!;
  if (low < 128) return low;
  const high = bytes[at + 1]!;
  return high < 128 ? (high << 7) | (low & 127) : -1;
}

function decode(bytes: Uint8Array, actors: ActorIndex, start: number, end: number): DecodedRecord {
  reader.setRange(bytes, start, end);
  try {
    return { kind: "versions", versions: readRecord(actors) };
  } catch (error) {
    if (!(error instanceof MalformedError)) throw error;
    const why = `a damaged record (at byte ${error.offset - start}: ${error.message})`;
    return { kind: "invalid", why };
  } finally {
    // The reader is reused, and must not keep the last record's buffer alive.
    reader.setRange(noBytes, 0, 0);
  }
}

function readRecord(actors: ActorIndex): Versions {
  const header = reader.u8();
  const tag = header & headerTagMask;
  if ((tag === followerTag || tag === overwriteTag) && (header & isSingleSibling) === 0)
    reader.fail(`unknown header byte ${header}`, reader.offset - 1);
  const receipts = tag === receiptsTag ? reader.view(reader.varint()) : undefined;
  const vector = (header & hasVector) === 0 ? emptyVector : readVector(actors);
  const dots = (header & hasDots) === 0 ? noDots : readDots(actors);
  const operations = (header & hasOperations) === 0 ? noOperations : readOperations();
  const siblings =
    (header & isSingleSibling) === 0 ? readSiblings(actors) : [readSingleSibling(actors, header)];
  reader.finish();
  return withReceipts({ vector, dots, operations, siblings }, receipts);
}

/**
 * Keeps what is needed to decide whether the key exists. A field loses its name, and so its ID: a
 * merge would take the nameless fields of one patch for attempts of one write.
 */
export function withoutValues(versions: Versions): Versions {
  const siblings = versions.siblings.map((sibling) =>
    sibling.field === undefined
      ? { ...sibling, value: noBytes }
      : { ...sibling, value: noBytes, field: "", operation: undefined },
  );
  const { vector, dots, operations } = versions;
  return { vector, dots, operations, siblings };
}

export function valueBytesOf({ siblings }: Versions): number {
  let bytes = 0;
  for (const { value, field } of siblings) bytes += value.length + (field?.length ?? 0);
  return bytes;
}

function encodedBytesMax({ vector, dots, operations, siblings }: Versions): number {
  let bytes = 40 + 24 * vector.length + 16 * dots.length + 16 * operations.length;
  for (const { value, counterBase, field } of siblings) {
    bytes += 100 + (counterBase?.replaced.length ?? 0) + 3 * (field?.length ?? 0);
    if (!omitsValues) bytes += value.length;
  }
  return bytes;
}

function writeVector(vector: Vector, actors: ActorIndex, keepTimes: boolean): void {
  writer.varint(2 * vector.length + (keepTimes ? 1 : 0));
  for (const { actor, counter, time } of vector) {
    writer.varint(actors.indexOf(actor));
    writer.varint(counter);
    if (keepTimes) writer.varint(time);
  }
}

function writeDot({ actor, counter }: Dot, actors: ActorIndex): void {
  writer.varint(actors.indexOf(actor));
  writer.varint(counter);
}

/** Writes the operation IDs. Delta encoding shrinks each timestamp from 7 bytes to about 2. */
function writeOperations(operations: OperationList): void {
  writer.varint(operations.length);
  let previousAt = 0;
  for (const operation of operations) {
    writeOperation(operation, previousAt);
    previousAt = operation.at;
  }
}

/** `previousAt` is the time of the previous ID in a list, or 0. */
function writeOperation({ at, nonce, retried, repeated }: Operation, previousAt: number): void {
  const timeOrDelta = previousAt === 0 ? at : previousAt - at;
  writer.varint(
    2 * (repeated ? timeOrDelta + repeatedTimeOffset : timeOrDelta) + (retried ? 1 : 0),
  );
  writer.u32(nonce);
}

function writeSiblings(
  siblings: readonly Sibling[],
  actors: ActorIndex,
  { mayBeUnmigrated }: EncodeOptions,
): void {
  writer.varint(siblings.length);
  for (const sibling of siblings) {
    const { role, time, expirySetAt } = sibling;
    const isSetAtWrite = !mayBeUnmigrated && role !== undefined && expirySetAt === time;
    writer.byte(flagsOf(sibling) & ~(isSetAtWrite ? siblingHasExpirySetAt : 0));
    writeBasicFields(sibling, actors);
    writeOptionalFields(sibling, isSetAtWrite);
    writer.varint(sibling.value.length);
    if (!omitsValues) writer.bytes(sibling.value);
  }
}

function flagsOf(sibling: Sibling): number {
  const { operation, expiresAt, expirySetAt, counterBase, field, role, since } = sibling;
  return (
    (operation ? siblingHasOperation : 0) |
    (expiresAt > 0 ? siblingExpires : 0) |
    (expirySetAt === undefined ? 0 : siblingHasExpirySetAt) |
    (counterBase ? siblingHasCounterBase : 0) |
    (field === undefined ? 0 : siblingHasField) |
    (role === undefined && sibling.logId === undefined ? 0 : siblingHasRole) |
    (since === undefined ? 0 : siblingHasSince) |
    (sibling.followsExpiry ? siblingFollowsExpiry : 0)
  );
}

function writeBasicFields(sibling: Sibling, actors: ActorIndex): void {
  const { dot, time, operation, expiresAt } = sibling;
  writeDot(dot, actors);
  writer.varint(time);
  if (operation !== undefined) writeOperation(operation, 0);
  if (expiresAt > 0) writer.varint(expiresAt);
}

function writeOptionalFields(sibling: Sibling, isSetAtWrite: boolean): void {
  const { time, expirySetAt, counterBase, field, role, since } = sibling;
  if (expirySetAt !== undefined && !isSetAtWrite) writer.varint(expirySetAt);
  if (counterBase !== undefined) {
    writer.varint(counterBase.setAt);
    writeBlock(counterBase.replaced);
  }
  if (field !== undefined) writeBlock(encoder.encode(field));
  if (role !== undefined)
    writer.byte(siblingRoles.indexOf(role) | (isSetAtWrite ? roleExpirySetAtWrite : 0));
  else if (sibling.logId !== undefined) {
    writer.byte(logIdCode);
    writer.u32(sibling.logId.nonce);
    writer.varint(sibling.logId.first);
  }
  if (since !== undefined) writer.varint(time - since);
}

function writeBlock(bytes: Uint8Array): void {
  writer.varint(bytes.length);
  writer.bytes(bytes);
}

function readVector(actors: ActorIndex): Vector {
  const packed = reader.varint();
  const hasTimes = (packed & 1) === 1;
  const count = Math.floor(packed / 2);
  const vector: VectorEntry[] = [];
  for (let i = 0; i < count; i++) {
    const actor = readActor(actors);
    const counter = reader.varint();
    vector.push({ actor, counter, time: hasTimes ? reader.varint() : 0 });
  }
  return vector;
}

function readDots(actors: ActorIndex): readonly Dot[] {
  const dots: Dot[] = [];
  const count = reader.varint();
  for (let i = 0; i < count; i++) dots.push(readDot(actors));
  return dots;
}

function readOperations(): OperationList {
  const operations: Operation[] = [];
  const count = reader.varint();
  let previousAt = 0;
  for (let i = 0; i < count; i++) {
    const operation = readOperation(previousAt);
    operations.push(operation);
    previousAt = operation.at;
  }
  return operations;
}

function readSiblings(actors: ActorIndex): readonly Sibling[] {
  const siblings: Sibling[] = [];
  const count = reader.varint();
  for (let i = 0; i < count; i++) siblings.push(readSibling(actors, reader.u8(), false));
  return siblings;
}

function readSingleSibling(actors: ActorIndex, header: number): Sibling {
  const sibling = readSibling(actors, (header & ~headerTagMask) >> singleFlagsShift, true);
  const tag = header & headerTagMask;
  if (tag === overwriteTag) return withOptionalFields(sibling, overwriteFields);
  return tag === followerTag ? withOptionalFields(sibling, followerFields) : sibling;
}

function readSibling(actors: ActorIndex, flags: number, isSingle: boolean): Sibling {
  const dot = readDot(actors);
  const time = reader.varint();
  const operation = (flags & siblingHasOperation) !== 0 ? readOperation(0) : undefined;
  const expiresAt = (flags & siblingExpires) !== 0 ? reader.varint() : 0;
  const expirySetAt = (flags & siblingHasExpirySetAt) !== 0 ? reader.varint() : undefined;
  const counterBase =
    (flags & siblingHasCounterBase) !== 0
      ? { setAt: reader.varint(), replaced: reader.view(reader.varint()) }
      : undefined;
  const field =
    (flags & siblingHasField) !== 0 ? decoder.decode(reader.view(reader.varint())) : undefined;
  const roleByte = (flags & siblingHasRole) !== 0 ? reader.u8() : undefined;
  if (roleByte === logIdCode) {
    const logId = { nonce: reader.u32(), first: reader.varint() };
    return { dot, operation, time, expiresAt, value: readValue(false), logId };
  }
  const role = roleByte === undefined ? undefined : roleOf(roleByte);
  const isSetAtWrite = roleByte !== undefined && roleByte >= roleExpirySetAtWrite;
  const since = (flags & siblingHasSince) !== 0 ? time - reader.varint() : undefined;
  if (since !== undefined && since < 0) reader.fail("key was created before time 0");
  const value = readValue(isSingle);
  const sibling = { dot, operation, time, expiresAt, value };
  if (flags < siblingHasExpirySetAt) return sibling;
  const followsExpiry = (flags & siblingFollowsExpiry) !== 0 ? true : undefined;
  return withOptionalFields(sibling, {
    expirySetAt: isSetAtWrite ? time : expirySetAt,
    counterBase,
    field,
    role,
    since,
    followsExpiry,
  });
}

function readValue(isSingle: boolean): Uint8Array {
  if (!omitsValues) return reader.view(isSingle ? reader.end - reader.at : reader.varint());
  const length = reader.varint();
  if (length > valueBytesMax) reader.fail(`value of ${length} bytes`);
  if (length > zeros.length) zeros = new Uint8Array(valueBytesMax);
  return new Uint8Array(zeros.buffer, 0, length);
}

function roleOf(byte: number): SiblingRole {
  return siblingRoles[byte & ~roleExpirySetAtWrite] ?? reader.fail(`unknown sibling role ${byte}`);
}

function readDot(actors: ActorIndex): Dot {
  return { actor: readActor(actors), counter: reader.varint() };
}

function readOperation(previousAt: number): Operation {
  const packed = reader.varint();
  const retried = (packed & 1) === 1;
  const marked = Math.floor(packed / 2);
  const isRepeated = retried && marked >= repeatedTimeOffset;
  const timeOrDelta = isRepeated ? marked - repeatedTimeOffset : marked;
  const at = previousAt === 0 ? timeOrDelta : previousAt - timeOrDelta;
  if (at < 0) reader.fail("unsorted operations");
  const operation = { at, nonce: reader.u32(), retried };
  return isRepeated ? asRepeated(operation) : operation;
}

function readActor(actors: ActorIndex): string {
  const index = reader.varint();
  return actors.actorAt(index) ?? reader.fail(`unknown actor index ${index}`);
}
