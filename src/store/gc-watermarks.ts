/**
 * Stores each partition's GC watermark in the metadata record `floor.<partition>`. The format is in
 * docs/formats/node.md.
 *
 * `promised` is the last GC round for which this node confirmed that it has all data. A watermark
 * from a later round was agreed without this node, so local values below it may have been deleted
 * elsewhere and cannot be trusted.
 */
import type { BatchOperation, Engine } from "../../native-free-engine/index.ts";
import type { Actor, Partition } from "../core/base/ids.ts";
import { emptyWatermark, type GcWatermark, sortedEvents } from "../core/versions/gc-watermark.ts";
import type { ActorTable } from "./actor-table.ts";
import { metaKey } from "./keyspace.ts";
import { RecordReader, RecordWriter } from "./record-io.ts";

/**
 * Build these objects without spread syntax. Every write reads one, and spread copies are slower.
 */
interface Ground {
  readonly floor: GcWatermark;
  readonly promised: number;
  /** A watermark that is being installed. It already filters stale incoming data. */
  readonly next: GcWatermark | undefined;
}

const writer = new RecordWriter();
const reader = new RecordReader();
const version = 1;
const virgin: Ground = { floor: emptyWatermark, promised: 0, next: undefined };

export class Floors {
  readonly #engine: Engine;
  readonly #actors: ActorTable;
  readonly #grounds = new Map<Partition, Ground>();

  /** Ignores undecodable records. The node then rebuilds the affected partition. */
  static async load(engine: Engine, actors: ActorTable, partitions: number): Promise<Floors> {
    const floors = new Floors(engine, actors);
    for (let partition = 0; partition < partitions; partition++) {
      const bytes = await engine.get(metaKey(nameOf(partition)));
      const ground = bytes === undefined ? undefined : decode(bytes, actors);
      if (ground !== undefined) floors.#grounds.set(partition, ground);
    }
    return floors;
  }

  private constructor(engine: Engine, actors: ActorTable) {
    this.#engine = engine;
    this.#actors = actors;
  }

  of(partition: Partition): GcWatermark {
    return this.#ground(partition).floor;
  }

  /** The watermark that filters messages from older rounds, including one still being installed. */
  guard(partition: Partition): GcWatermark {
    const { floor, next } = this.#ground(partition);
    return next ?? floor;
  }

  promised(partition: Partition): number {
    return this.#ground(partition).promised;
  }

  expect(partition: Partition, next: GcWatermark): void {
    const { floor, promised } = this.#ground(partition);
    this.#grounds.set(partition, { floor, promised, next });
  }

  /** Takes effect immediately. Resolves when the watermark and all earlier writes are durable. */
  raise(partition: Partition, floor: GcWatermark): Promise<void> {
    const { promised } = this.#ground(partition);
    return this.#save(partition, { floor, promised, next: undefined });
  }

  promise(partition: Partition, round: number): Promise<void> {
    const { floor, promised: before, next } = this.#ground(partition);
    return this.#save(partition, { floor, promised: Math.max(before, round), next });
  }

  async forget(partition: Partition): Promise<void> {
    if (!this.#grounds.delete(partition)) return;
    await this.#engine.delete(metaKey(nameOf(partition)));
  }

  async #save(partition: Partition, ground: Ground): Promise<void> {
    this.#grounds.set(partition, ground);
    const actors = this.#actors;
    const value = encode(ground, actors);
    const named = actors.takeNamed();
    const lines: BatchOperation[] = named.map((index) => actors.lineOf(index));
    const record: BatchOperation = { type: "put", key: metaKey(nameOf(partition)), value };
    // GC frees space, so it must be able to proceed on a full disk.
    await this.#engine.batch([...lines, record], { sync: true, useReservedSpace: true });
    actors.saved(named);
  }

  #ground(partition: Partition): Ground {
    return this.#grounds.get(partition) ?? virgin;
  }
}

function nameOf(partition: Partition): string {
  return `floor.${partition}`;
}

function encode({ floor, promised }: Ground, actors: ActorTable): Uint8Array {
  const events = sortedEvents(floor.events);
  writer.start(40 + 16 * events.length);
  writer.byte(version);
  writer.number(floor.round);
  writer.number(promised);
  writer.number(floor.expiredBefore);
  writer.number(events.length);
  for (const { actor, counter } of events) {
    writer.number(actors.indexOf(actor));
    writer.number(counter);
  }
  return writer.take().slice();
}

function decode(bytes: Uint8Array, actors: ActorTable): Ground | undefined {
  reader.start(bytes);
  if (reader.byte() !== version) return undefined;
  const round = reader.number();
  const promised = reader.number();
  const expiredBefore = reader.number();
  const events = new Map<Actor, number>();
  for (let left = reader.count(reader.number()); left > 0; left--) {
    const actor = actors.actorAt(reader.number());
    const counter = reader.number();
    if (actor === undefined) reader.fail("an unknown actor index");
    else events.set(actor, counter);
  }
  if (reader.finish() !== undefined) return undefined;
  return { floor: { round, events, expiredBefore }, promised, next: undefined };
}
