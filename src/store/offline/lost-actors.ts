/**
 * Repairs a salvaged node directory that lost actor table entries but kept records that use them.
 * Such a record cannot be decoded, so its partition would never finish rebuilding. If the store
 * assigned the lost index to another actor, the record would instead claim that actor's dots.
 *
 * The record is deleted if its partition has another owner, from which the node then fetches it.
 * Under a substitute actor it would be a new write to that owner, and could undo a delete. The only
 * replica of a key keeps its values under a substitute actor.
 */
import type { BatchOperation, Engine } from "../../../native-free-engine/index.ts";
import type { Actor } from "../../model/base/ids.ts";
import { partitionOf } from "../../model/base/key.ts";
import { compareDots, type Versions } from "../../model/versions/versions.ts";
import { decodeRing } from "../../protocol/codec/ring.ts";
import { type ActorIndex, ActorTable } from "../encoding/actor-table.ts";
import {
  actorKey,
  decodeIndexKey,
  decodeRecordKey,
  kindData,
  kindHint,
  kindIndex,
  metaKey,
  rangeOfKind,
} from "../encoding/keyspace.ts";
import {
  decodeMetadata,
  decodeRecord,
  encodeKeyEntry,
  encodeRecord,
  holdsHeader,
  holdsRecord,
} from "../encoding/record.ts";
import { scanBatches } from "../engine/scan-batches.ts";
import { deleteInvalidWatermarks } from "../state/gc-watermarks.ts";

const scanBatchSize = 128;

/** Returns the number of deleted records. Call `markIncomplete` first. */
export async function repairLostActors(engine: Engine, newActor: () => Actor): Promise<number> {
  const actors = await ActorTable.load(engine);
  const substitutes = new SubstituteActors(actors, newActor);
  // Without a ring the node cannot start, so keep every value for an export.
  const savedRing = await engine.get(metaKey("ring"));
  const owners = (savedRing && decodeRing(savedRing)?.owners) ?? [];
  const hasOtherReplica = (engineKey: Uint8Array): boolean => {
    const key = engineKey[0] === kindIndex ? decodeIndexKey(engineKey) : decodeRecordKey(engineKey);
    if (key === undefined || owners.length === 0) return false;
    return engineKey[0] === kindHint || owners[partitionOf(key, owners.length)]!.length > 1;
  };
  let deletedCount = 0;
  const scan = engine.scan({ gte: rangeOfKind(kindData).gte, lt: rangeOfKind(kindIndex).lt });
  for await (const pairs of scanBatches(scan, scanBatchSize)) {
    const writes: BatchOperation[] = [];
    for (const [key, record] of pairs) {
      if (key[0] === kindIndex && !holdsRecord(record)) continue;
      if (decodeMetadata(record, actors).kind === "versions") continue;
      // The rebuild of the key index writes the header again, if the record remains.
      if (holdsHeader(record)) {
        writes.push({ type: "del", key });
        continue;
      }
      if (hasOtherReplica(key)) {
        writes.push({ type: "del", key });
        deletedCount += 1;
        continue;
      }
      const decoded = decodeRecord(record, substitutes);
      if (decoded.kind === "versions")
        writes.push({
          type: "put",
          key,
          value: encodeSorted(decoded.versions, substitutes, holdsRecord(record)),
        });
    }
    if (writes.length > 0) await engine.batch(writes);
  }
  await deleteInvalidWatermarks(engine, actors, owners.length);
  // The substitutes are saved last, so that an interrupted repair still finds the same records.
  await engine.batch(substitutes.putOperations(), { sync: true });
  return deletedCount;
}

/** An actor table that fills each missing index with a new actor. */
class SubstituteActors implements ActorIndex {
  readonly #table: ActorTable;
  readonly #newActor: () => Actor;
  readonly #actors = new Map<number, Actor>();
  readonly #indices = new Map<Actor, number>();

  constructor(table: ActorTable, newActor: () => Actor) {
    this.#table = table;
    this.#newActor = newActor;
  }

  actorAt(index: number): Actor {
    const known = this.#table.actorAt(index) ?? this.#actors.get(index);
    if (known !== undefined) return known;
    const actor = this.#newActor();
    this.#actors.set(index, actor);
    this.#indices.set(actor, index);
    return actor;
  }

  indexOf(actor: Actor): number {
    return this.#indices.get(actor) ?? this.#table.indexOf(actor);
  }

  putOperations(): BatchOperation[] {
    return [...this.#actors].map(([index, actor]) => {
      return { type: "put", key: actorKey(index), value: Buffer.from(actor, "hex") };
    });
  }
}

/** Restores the order by actor, which a substitute can break. */
function encodeSorted(versions: Versions, actors: ActorIndex, isKeyEntry: boolean): Uint8Array {
  const sorted = {
    vector: versions.vector.toSorted(compareDots),
    dots: versions.dots.toSorted(compareDots),
    operations: versions.operations,
    siblings: versions.siblings.toSorted((a, b) => compareDots(a.dot, b.dot)),
  };
  const keepTimes = versions.vector.some(({ time }) => time > 0);
  const encode = isKeyEntry ? encodeKeyEntry : encodeRecord;
  return encode(sorted, actors, { keepTimes, mayBeUnmigrated: true }).slice();
}
