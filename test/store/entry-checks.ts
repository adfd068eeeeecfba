/** Compares the two entries of each key in a node's engine. */
import type { Engine } from "../../native-free-engine/index.ts";
import type { Key } from "../../src/model/base/key.ts";
import { digestOf, isSameHash } from "../../src/model/versions/digest.ts";
import type { Entry } from "../../src/model/versions/versions.ts";
import { ActorTable } from "../../src/store/encoding/actor-table.ts";
import {
  decodeIndexKey,
  decodeRecordKey,
  encodeIndexKey,
  encodeRecordKey,
  kindData,
  kindIndex,
  rangeOfKind,
  selfTarget,
} from "../../src/store/encoding/keyspace.ts";
import {
  decodeMetadata,
  decodeRecord,
  holdsHeader,
  holdsHeaderlessRecord,
  holdsRecord,
  valueBytesOf,
} from "../../src/store/encoding/record.ts";

/** Describes each record in a key entry that lacks its header, and each header that lacks its record. */
export async function findEntryMismatches(engine: Engine): Promise<string[]> {
  await using snapshot = engine.snapshot();
  const actors = await ActorTable.load(engine);
  const nameOf = ({ bytes, bucket }: Key) => `key "${Buffer.from(bytes)}" of bucket "${bucket}"`;
  const headers = new Map<string, Uint8Array>();
  const names = new Map<string, string>();
  for await (const [engineKey, entry] of engine.scan({ ...rangeOfKind(kindData), snapshot })) {
    if (!holdsHeader(entry)) continue;
    headers.set(engineKey.toHex(), entry);
    names.set(engineKey.toHex(), nameOf(decodeRecordKey(engineKey)!));
  }
  const found: string[] = [];
  for await (const [indexKey, entry] of engine.scan({ ...rangeOfKind(kindIndex), snapshot })) {
    if (!holdsRecord(entry)) continue;
    const key = decodeIndexKey(indexKey);
    const id = encodeRecordKey(key, selfTarget).toHex();
    const header = headers.get(id);
    headers.delete(id);
    if (holdsHeaderlessRecord(entry)) {
      if (await engine.has(encodeRecordKey(key, selfTarget), { snapshot }))
        found.push(`${nameOf(key)} has a token entry beside a record without a header`);
    } else if (header === undefined) found.push(`${nameOf(key)} has no header`);
    else if (!describesSameRecord(header, entry, actors))
      found.push(`${nameOf(key)} has the header of another record`);
  }
  return [...found, ...[...headers.keys()].map((id) => `${names.get(id)} has only a header`)];
}

function describesSameRecord(header: Uint8Array, record: Uint8Array, actors: ActorTable): boolean {
  const [a, b] = [decodeMetadata(header, actors), decodeMetadata(record, actors)];
  if (a.kind === "invalid" || b.kind === "invalid") return false;
  const isSame = isSameHash(digestOf(a.versions), digestOf(b.versions));
  return isSame && valueBytesOf(a.versions) === valueBytesOf(b.versions);
}

/** Yields every data record, whichever entry holds it. Throws if one is malformed. */
export async function* storedRecordsOf(engine: Engine): AsyncGenerator<Entry> {
  const actors = await ActorTable.load(engine);
  for (const kind of [kindData, kindIndex]) {
    for await (const [engineKey, entry] of engine.scan(rangeOfKind(kind))) {
      if (kind === kindData ? holdsHeader(entry) : !holdsRecord(entry)) continue;
      const key = kind === kindData ? decodeRecordKey(engineKey)! : decodeIndexKey(engineKey);
      const decoded = decodeRecord(entry, actors);
      if (decoded.kind === "invalid")
        throw new Error(`${Buffer.from(key.bytes)} has ${decoded.why}`);
      yield { key, versions: decoded.versions };
    }
  }
}

/** Returns what the key entry and the token entry hold, such as `record, header`. */
export async function entriesOf(engine: Engine, key: Key): Promise<string> {
  const keyEntry = await engine.get(encodeIndexKey(key));
  const tokenEntry = await engine.get(encodeRecordKey(key, selfTarget));
  const describe = (entry: Uint8Array | undefined): string => {
    if (entry === undefined) return "none";
    if (entry.length === 0) return "empty";
    return holdsHeader(entry) ? "header" : "record";
  };
  const isOld = keyEntry !== undefined && keyEntry.length > 0 && !holdsRecord(keyEntry);
  return `${isOld ? "old" : describe(keyEntry)}, ${describe(tokenEntry)}`;
}
