/**
 * Finds a data record in the entries of its key (encoding/placement.ts), and tells a lost key from an absent one.
 *
 * The key entry decides if it holds a record. Otherwise the token entry does. If a quarantine has removed
 * entries of a sole owner, the engine fails every miss in their range, also that of a new key. The key's other
 * entry then shows whether a record was lost:
 *
 *   key entry  token entry  result
 *   lost       header       the error
 *   lost       none         absent, unless the token is listed as lost (healing/lost-records.ts)
 *   empty      lost         the error
 *   none       lost         absent, because at most a tombstone was lost
 *   lost       lost         the error
 *
 * In a partition with other owners, the engine lists no lost keys, so that anti-entropy can write them again.
 * An entry without a record is then a miss, which the caller checks with `UnrefilledKeysView.checkMiss`.
 */
import { copyRangeForCaller } from "../../../native-free-engine/base/copy-out.ts";
import type { ByteRange } from "../../../native-free-engine/base/lookup-result.ts";
import type { Engine, Snapshot } from "../../../native-free-engine/index.ts";
import {
  borrowValue,
  getDirect,
  hasLostKeys,
  LostKeysError,
} from "../../../native-free-engine/online-repair.ts";
import type { NodeId } from "../../model/base/ids.ts";
import { hasOwnToken, type Key } from "../../model/base/key.ts";
import { encodeIndexKey, encodeRecordKey, selfTarget } from "../encoding/keyspace.ts";
import { headerMarker, holdsOldHeader, isRecordMarker } from "../encoding/record.ts";

/** A promise only if the read waits for a slow disk, or the key may be lost. */
export type Read<T> = T | undefined | Promise<T | undefined>;

/**
 * Returns the bytes for `decodeRecord`, without a copy: see `borrowValue` for how long they are valid. May
 * throw. The key must have its own token, which is read only if the key entry holds no record.
 *
 * A complete key index lacks only the entries of deleted keys. If it is complete, a caller that needs no
 * tombstone passes `skipsTombstone`, which saves an absent key its token and the second read.
 */
export function borrowRecord(
  engine: Engine,
  key: Key,
  snapshot?: Snapshot,
  skipsTombstone = false,
): Read<ByteRange> {
  const entry = borrow(engine, encodeIndexKey(key), snapshot);
  if (entry instanceof Promise) return finishRead(engine, key, entry, snapshot);
  if (isRecordMarker(firstByteOf(entry))) return entry;
  if (entry === undefined && skipsTombstone && !hasLostKeys(engine)) return undefined;
  return readTokenEntry(engine, key, snapshot, entry !== undefined, undefined);
}

/** Like `borrowRecord`, but the caller may keep the bytes. */
export function findRecord(engine: Engine, key: Key, snapshot?: Snapshot): Read<Uint8Array> {
  const record = borrowRecord(engine, key, snapshot);
  return record instanceof Promise ? record.then(copyOf) : copyOf(record);
}

/** Like `findRecord`, but also for a hint, and for a copy under a wrong token. */
export function findAnyRecord(
  engine: Engine,
  key: Key,
  target: NodeId = selfTarget,
): Read<Uint8Array> {
  if (target === selfTarget && hasOwnToken(key)) return findRecord(engine, key);
  return getDirect(engine, encodeRecordKey(key, target));
}

/** Returns the header or the record of a key whose scanned `keyEntry` holds no record, for `decodeMetadata`. */
export async function findMetadata(
  engine: Engine,
  key: Key,
  keyEntry: Uint8Array,
  snapshot?: Snapshot,
): Promise<Uint8Array | undefined> {
  const tokenKey = encodeRecordKey(key, selfTarget);
  // A quarantine of a blob file can remove a record and leave its old header.
  const found = holdsOldHeader(keyEntry)
    ? (await engine.has(tokenKey, { snapshot })) && keyEntry
    : await engine.get(tokenKey, { snapshot });
  return found || findRecord(engine, key, snapshot);
}

async function finishRead(
  engine: Engine,
  key: Key,
  read: Promise<ByteRange | undefined>,
  given: Snapshot | undefined,
): Promise<ByteRange | undefined> {
  // Both entries must be read at one instant, or a write between the reads could hide the record.
  const snapshot = given ?? engine.snapshot();
  try {
    let entry: ByteRange | undefined;
    let loss: LostKeysError | undefined;
    try {
      entry = await read;
    } catch (error) {
      if (!(error instanceof LostKeysError)) throw error;
      loss = error;
    }
    if (isRecordMarker(firstByteOf(entry))) return entry;
    const record = readTokenEntry(engine, key, snapshot, entry !== undefined, loss);
    if (record instanceof Promise) return await record;
    return record && { bytes: copyOf(record)!, at: 0, length: record.length };
  } finally {
    if (given === undefined) void snapshot.close();
  }
}

function readTokenEntry(
  engine: Engine,
  key: Key,
  snapshot: Snapshot | undefined,
  hasKeyEntry: boolean,
  keyEntryLoss: LostKeysError | undefined,
): Read<ByteRange> {
  const entry = borrow(engine, encodeRecordKey(key, selfTarget), snapshot);
  if (!(entry instanceof Promise))
    return recordInTokenEntry(engine, key, entry, hasKeyEntry, keyEntryLoss);
  return entry.then(
    (found) => recordInTokenEntry(engine, key, found, hasKeyEntry, keyEntryLoss),
    (error: unknown) => {
      if (hasKeyEntry || keyEntryLoss || !(error instanceof LostKeysError)) throw error;
      return undefined;
    },
  );
}

function recordInTokenEntry(
  engine: Engine,
  key: Key,
  entry: ByteRange | undefined,
  hasKeyEntry: boolean,
  keyEntryLoss: LostKeysError | undefined,
): Read<ByteRange> {
  if (entry === undefined)
    return hasKeyEntry || keyEntryLoss ? checkNotLost(engine, key) : undefined;
  if (firstByteOf(entry) !== headerMarker) return entry;
  if (keyEntryLoss !== undefined) throw keyEntryLoss;
  return checkNotLost(engine, key);
}

/**
 * Call for a key that has or had an entry, but no record. A point read takes a deleted entry as proof that nothing
 * is lost, but a quarantine and a rebuild of the index delete the entries of lost records. A scan still fails.
 */
async function checkNotLost(engine: Engine, key: Key): Promise<undefined> {
  const tokenKey = encodeRecordKey(key, selfTarget);
  await engine.scan({ gte: tokenKey, lte: tokenKey, values: false }).toArray();
  return undefined;
}

/** Reports a lost key only by a rejection. */
function borrow(engine: Engine, engineKey: Uint8Array, snapshot?: Snapshot): Read<ByteRange> {
  try {
    return borrowValue(engine, engineKey, snapshot);
  } catch (error) {
    if (error instanceof LostKeysError) return Promise.reject(error);
    throw error;
  }
}

function firstByteOf(entry: ByteRange | undefined): number | undefined {
  return entry === undefined || entry.length === 0 ? undefined : entry.bytes[entry.at];
}

function copyOf(range: ByteRange | undefined): Uint8Array | undefined {
  return range && copyRangeForCaller(range.bytes, range.at, range.length);
}
