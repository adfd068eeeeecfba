/**
 * Stores each partition's GC watermark: per writer ID, the newest write that every owner has. The
 * metadata record is named `floor.<partition>`; docs/internals/node-format.md gives its format.
 *
 * `promised` is the last GC round for which this node confirmed that it has all data. A watermark
 * from a later round was agreed without this node, so local values below it may have been deleted
 * elsewhere and cannot be trusted.
 */
import type { BatchOperation, Engine } from "../../../native-free-engine/index.ts";
import type { Actor, Millis, Partition } from "../../model/base/ids.ts";
import {
  emptyWatermark,
  type GcWatermark,
  toSortedDots,
} from "../../model/versions/gc-watermark.ts";
import { tryDecode } from "../../protocol/codec/reader.ts";
import type { ActorTable } from "../encoding/actor-table.ts";
import { metaKey } from "../encoding/keyspace.ts";
import { RecordWriter } from "../encoding/record-writer.ts";

/**
 * A partition's GC state. Every write reads this object, so do not create it with object spread: V8
 * reads such objects more slowly.
 */
interface WatermarkState {
  readonly watermark: GcWatermark;
  /** The last tombstone GC round for which this node confirmed that it has all data. */
  readonly promised: number;
  /** A newer watermark, not yet saved. It already filters deleted values out of data from peers. */
  readonly pending: GcWatermark | undefined;
}

const writer = new RecordWriter();
const formatVersion = 1;
const initialState: WatermarkState = { watermark: emptyWatermark, promised: 0, pending: undefined };

export class GcWatermarks {
  readonly #engine: Engine;
  readonly #actors: ActorTable;
  readonly #states = new Map<Partition, WatermarkState>();
  /** Partitions whose expiry cutoff was ahead of the clock when it was last needed. */
  readonly #suspendedCutoffs = new Set<Partition>();
  /** Undefined after a change of a watermark, until it is next read. */
  #latestCutoff: Millis | undefined;

  /** Loads all watermarks. If one is corrupt, it is skipped and the node rebuilds the partition. */
  static async load(engine: Engine, actors: ActorTable, partitions: number): Promise<GcWatermarks> {
    const watermarks = new GcWatermarks(engine, actors);
    for (let partition = 0; partition < partitions; partition++) {
      const bytes = await engine.get(watermarkKey(partition));
      const state = bytes === undefined ? undefined : decodeState(bytes, actors);
      if (state !== undefined) watermarks.#states.set(partition, state);
    }
    return watermarks;
  }

  private constructor(engine: Engine, actors: ActorTable) {
    this.#engine = engine;
    this.#actors = actors;
  }

  get(partition: Partition): GcWatermark {
    return this.#stateOf(partition).watermark;
  }

  /** The latest expiry cutoff of any partition. */
  get latestCutoff(): Millis {
    this.#latestCutoff ??= this.#states
      .values()
      .reduce((latest, { watermark }) => Math.max(latest, watermark.expiredBefore), 0);
    return this.#latestCutoff;
  }

  /**
   * Returns the watermark to apply to records at wall-clock time `now`. An expiry cutoff in the
   * future is suspended: it comes from a wrong clock, and would remove values that have not expired.
   */
  effectiveAt(partition: Partition, now: Millis): GcWatermark {
    const watermark = this.get(partition);
    if (watermark.expiredBefore <= now) return watermark;
    this.#suspendedCutoffs.add(partition);
    const { round, events, expiredBefore: suspendedCutoff } = watermark;
    return { round, events, expiredBefore: 0, suspendedCutoff };
  }

  /** Returns, once, each partition whose suspended expiry cutoff is no longer in the future. */
  takeResumedCutoffs(now: Millis): readonly Partition[] {
    const suspended = [...this.#suspendedCutoffs];
    const resumed = suspended.filter((partition) => this.get(partition).expiredBefore <= now);
    for (const partition of resumed) this.#suspendedCutoffs.delete(partition);
    return resumed;
  }

  /** Returns the watermark that is being installed, if any, and otherwise the current watermark. */
  pendingOrCurrent(partition: Partition): GcWatermark {
    const { watermark, pending } = this.#stateOf(partition);
    return pending ?? watermark;
  }

  /** Returns the last GC round for which this node confirmed that it has all data. */
  promisedRound(partition: Partition): number {
    return this.#stateOf(partition).promised;
  }

  setPending(partition: Partition, pending: GcWatermark): void {
    const { watermark, promised } = this.#stateOf(partition);
    this.#states.set(partition, { watermark, promised, pending });
  }

  /** Applies the watermark immediately. Resolves when it and all earlier writes are durable. */
  install(partition: Partition, watermark: GcWatermark): Promise<void> {
    const { promised } = this.#stateOf(partition);
    return this.#save(partition, { watermark, promised, pending: undefined });
  }

  /** Durably records that this node has all data for GC round `round`. Also syncs the WAL. */
  promiseRound(partition: Partition, round: number): Promise<void> {
    const { watermark, promised: before, pending } = this.#stateOf(partition);
    return this.#save(partition, { watermark, promised: Math.max(before, round), pending });
  }

  async remove(partition: Partition): Promise<void> {
    if (!this.#states.delete(partition)) return;
    this.#latestCutoff = undefined;
    await this.#engine.delete(watermarkKey(partition));
  }

  async #save(partition: Partition, state: WatermarkState): Promise<void> {
    this.#states.set(partition, state);
    this.#latestCutoff = undefined;
    const actors = this.#actors;
    const value = encodeState(state, actors);
    const unsavedActors = actors.takeUnsavedIndices();
    const actorPuts: BatchOperation[] = unsavedActors.map((index) => actors.putOperationFor(index));
    const record: BatchOperation = { type: "put", key: watermarkKey(partition), value };
    // GC frees space, so it must be able to proceed on a full disk.
    await this.#engine.batch([...actorPuts, record], { sync: true, useReservedSpace: true });
    actors.markSaved(unsavedActors);
  }

  #stateOf(partition: Partition): WatermarkState {
    return this.#states.get(partition) ?? initialState;
  }
}

/** Deletes the watermarks that `load` would skip. */
export async function deleteInvalidWatermarks(
  engine: Engine,
  actors: ActorTable,
  partitions: number,
): Promise<void> {
  for (let partition = 0; partition < partitions; partition++) {
    const key = watermarkKey(partition);
    const bytes = await engine.get(key);
    if (bytes !== undefined && decodeState(bytes, actors) === undefined) await engine.delete(key);
  }
}

function watermarkKey(partition: Partition): Uint8Array {
  return metaKey(`floor.${partition}`);
}

function encodeState({ watermark, promised }: WatermarkState, actors: ActorTable): Uint8Array {
  const events = toSortedDots(watermark.events);
  writer.reset(40 + 16 * events.length);
  writer.byte(formatVersion);
  writer.varint(watermark.round);
  writer.varint(promised);
  writer.varint(watermark.expiredBefore);
  writer.varint(events.length);
  for (const { actor, counter } of events) {
    writer.varint(actors.indexOf(actor));
    writer.varint(counter);
  }
  return writer.take().slice();
}

function decodeState(bytes: Uint8Array, actors: ActorTable): WatermarkState | undefined {
  return tryDecode(bytes, (reader) => {
    if (reader.u8() !== formatVersion) reader.fail("unknown format version");
    const round = reader.varint();
    const promised = reader.varint();
    const expiredBefore = reader.varint();
    const events = new Map<Actor, number>();
    for (let left = reader.varint(); left > 0; left--) {
      const actor = actors.actorAt(reader.varint()) ?? reader.fail("unknown actor index");
      events.set(actor, reader.varint());
    }
    return { watermark: { round, events, expiredBefore }, promised, pending: undefined };
  });
}
