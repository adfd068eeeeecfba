/**
 * Executes the core's `StoreWork` on an engine. The store allocates dots, serializes writes per
 * key, and maintains Merkle trees and hint counts. Durability follows the engine's setting.
 *
 * `run` never throws or calls back synchronously. Outcomes may arrive in any order, but a write
 * reported as `durable` is visible to every later read.
 */

import { assert, unreachable } from "../../native-free-engine/base/assert.ts";
import type { Engine } from "../../native-free-engine/index.ts";
import type { Actor, NodeId, Partition } from "../core/base/ids.ts";
import { type Key, partitionOf } from "../core/base/key.ts";
import type { StoreOutcome, StoreWork, StoreWorkOf } from "../core/events.ts";
import { applyWatermark } from "../core/versions/gc-watermark.ts";
import { merge, noVersions, type Versions } from "../core/versions/versions.ts";
import { ClusterError } from "../errors.ts";
import { ActorTable } from "./actor-table.ts";
import { Incarnations } from "./dot-allocator.ts";
import { Census } from "./gc-statistics.ts";
import { Floors } from "./gc-watermarks.ts";
import { HintCounts } from "./hint-counts.ts";
import { keyIn, metaKey, own, rangeOfPartition } from "./keyspace.ts";
import { Trees } from "./merkle-trees.ts";
import { Answers, type Done, failureOf, isFatal, StoreError } from "./outcomes.ts";
import { Pages } from "./pages.ts";
import { Flights } from "./pending-writes.ts";
import { Copies } from "./record-store.ts";
import { Recount } from "./startup-scan.ts";
import type { StoreContext } from "./store-context.ts";
import { checkFormat, ringWrites } from "./store-format.ts";
import { Cleanups } from "./tombstone-gc.ts";
import { Writes } from "./writes.ts";

export interface StoreOptions {
  /** The caller opens and closes the engine. The store needs exclusive use of it. */
  readonly engine: Engine;
  /** The ring's partition count, a power of two. */
  readonly partitions: number;
  /** Returns a globally unique actor ID: 64 bits of time and randomness, as 16 hex digits. */
  readonly newActor: () => Actor;
  /** Called once if the engine can no longer write. The node must then restart. */
  readonly onFatal?: (error: unknown) => void;
  /** Called when the startup scan finds unreadable data. `partition` is undefined for hints. */
  readonly onDamage?: (partition: Partition | undefined, error: unknown) => void;
  /** Creates a named checkpoint. Without this option, checkpoint requests fail. */
  readonly checkpoint?: (
    name: string,
  ) => Promise<{ readonly path: string; readonly bytes: number }>;
  /** Maximum bytes of hints per target. Default: 1 GiB. */
  readonly hintBytesMax?: number;
  /** Truncates version vectors as in Dynamo, which can cause false conflicts. Default: no limit. */
  readonly vectorEntriesMax?: number;
}

/** Kinds of work that `#run` handles with callbacks instead of promises. */
type Brief =
  | ("read" | "write" | "merge" | "keep-hints" | "drop-hints")
  | ("tree" | "occupied" | "renew-actor" | "survey-rounds" | "read-floor");

const hintBytesDefault = 1 << 30;
const removedAtOnce = 256;
/** Hints take no part in tombstone GC, so they count as older than every GC round. */
const anyRound = 0;

export class Store {
  /** Partitions whose data is being removed. */
  readonly #dropping = new Set<Partition>();
  readonly #context: StoreContext;
  readonly #answers = new Answers();
  readonly #checkpoint: StoreOptions["checkpoint"];
  readonly #cleanups: Cleanups;
  readonly #copies: Copies;
  readonly #writes: Writes;
  readonly #pages: Pages;
  readonly #recount: Recount;
  /** Resolves when the startup scan has finished and interrupted GC sweeps are rescheduled. */
  readonly #whole: Promise<void>;
  readonly #onFatal: (error: unknown) => void;
  #hasFailed = false;
  #isClosed = false;

  /** Rejects if the engine contains an embedded database or an unsupported store version. */
  static async open(options: StoreOptions): Promise<Store> {
    await checkFormat(options.engine);
    const { engine, partitions } = options;
    const actors = await ActorTable.load(engine);
    return new Store(options, actors, await Floors.load(engine, actors, partitions));
  }

  private constructor(options: StoreOptions, actors: ActorTable, floors: Floors) {
    const { engine, partitions, newActor, vectorEntriesMax } = options;
    const { onDamage = () => {}, onFatal = () => {} } = options;
    assert(Number.isInteger(Math.log2(partitions)), "partition count must be a power of two");
    this.#onFatal = onFatal;
    this.#checkpoint = options.checkpoint;
    const context: StoreContext = {
      engine,
      partitions,
      floors,
      incarnations: new Incarnations(newActor, partitions),
      trees: new Trees(partitions),
      census: new Census(partitions),
      hints: new HintCounts(options.hintBytesMax ?? hintBytesDefault, partitions),
      decode: (record) => this.#copies.decode(record),
    };
    this.#context = context;
    const flights = new Flights((error) => this.#failed(error));
    const keepTimes = vectorEntriesMax !== undefined;
    this.#copies = new Copies({ actors, flights, keepTimes, ...context });
    const [copies, answers] = [this.#copies, this.#answers];
    this.#writes = new Writes({ vectorEntriesMax, copies, answers, ...context });
    this.#pages = new Pages(context);
    this.#recount = new Recount({ onDamage, ...context });
    this.#cleanups = new Cleanups({
      writes: this.#writes,
      hintsCounted: this.#recount.hintsCounted,
      isClosed: () => this.#isClosed,
      onFailure: (error) => this.#failed(error),
      ...context,
    });
    this.#whole = this.#recount.done.then(() => this.#cleanups.resume());
  }

  /** Calls `done` once, except that an accepted `write` first reports `written` as well. */
  run(work: StoreWork, done: Done): void {
    if (this.#isClosed) {
      this.#answers.give(done, failureOf(new StoreError("CLOSED", "the store is closed")));
      return;
    }
    try {
      this.#run(work, done);
    } catch (error) {
      this.#answers.give(done, failureOf(error));
    }
  }

  /** Resolves when the startup scan has finished. */
  ready(): Promise<void> {
    return this.#recount.done;
  }

  /** Rejects new work and waits for pending writes and GC. The engine stays open. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#recount.stop();
    await this.#whole;
    await this.#cleanups.idle();
    await this.#copies.idle();
  }

  #run(work: StoreWork, done: Done): void {
    switch (work.kind) {
      case "read":
        this.#read(work.key, work.targets, done);
        return;
      case "write":
        this.#writes.write(work, done);
        return;
      case "merge":
        this.#writes.merge(work, done);
        return;
      case "keep-hints":
        this.#writes.keepHints(work, done);
        return;
      case "drop-hints":
        this.#writes.dropHints(work, done);
        return;
      case "renew-actor":
        // The node holds the partition again. Cancel any drop, which would delete new writes.
        this.#dropping.delete(work.partition);
        this.#context.incarnations.renew(work.partition, []);
        this.#answers.give(done, { kind: "durable" });
        return;
      case "tree":
        this.#answers.give(
          done,
          this.#context.trees.answer(work, this.#context.floors.of(work.partition).round),
        );
        return;
      case "occupied":
        this.#answers.give(done, this.#context.trees.occupied(work.partition));
        return;
      case "survey-rounds":
        this.#answers.give(done, this.#cleanups.survey());
        return;
      case "read-floor":
        this.#answers.give(done, this.#cleanups.readFloor(work));
        return;
      default:
        this.#lengthy(work).then(
          (outcome) => this.#answers.give(done, outcome),
          (error: unknown) => this.#answers.give(done, failureOf(error)),
        );
    }
  }

  #lengthy(work: Exclude<StoreWork, { kind: Brief }>): Promise<StoreOutcome> {
    switch (work.kind) {
      case "read-hints":
        return this.#pages.hints(work);
      case "count-hints":
        return this.#countHints();
      case "measure":
        return this.#measure();
      case "checkpoint":
        return this.#makeCheckpoint(work.name);
      case "leaf":
        return this.#pages.leaf(work);
      case "by-token":
        return this.#pages.byToken(work);
      case "list":
        return this.#pages.list(work);
      case "load-meta":
        return this.#loadMeta(work.name);
      case "save-meta":
        return this.#saveMeta(work);
      case "drop-partition":
        return this.#dropPartition(work.partition);
      case "cut":
        return this.#cleanups.cut(work);
      case "loose":
        return this.#cleanups.loose(work);
      case "promise":
        return this.#cleanups.promise(work);
      case "raise-floor":
        return this.#cleanups.raise(work);
      default:
        return unreachable(work);
    }
  }

  #read(key: Key, targets: readonly NodeId[], done: Done): void {
    const isOwn = targets.length === 0;
    const floor = this.#context.floors.of(partitionOf(key, this.#context.partitions));
    const round = isOwn ? floor.round : anyRound;
    const found = isOwn ? this.#copies.read(key, own) : this.#readHints(key, targets);
    found.then(
      (held) => {
        const versions = isOwn ? applyWatermark(held, floor) : held;
        this.#answers.give(done, { kind: "versions", versions, round });
      },
      (error: unknown) => this.#answers.give(done, failureOf(error)),
    );
  }

  async #readHints(key: Key, targets: readonly NodeId[]): Promise<Versions> {
    let versions = noVersions;
    for (const target of targets) versions = merge(versions, await this.#copies.read(key, target));
    return versions;
  }

  /** Includes hints, because measuring only the data range would require sorting a memtable. */
  async #measure(): Promise<StoreOutcome> {
    const { levels, memtableBytes, diskFull } = this.#context.engine.stats();
    return {
      kind: "measured",
      bytes: levels.reduce((sum, { bytes }) => sum + bytes, memtableBytes),
      diskFull,
    };
  }

  /** The checkpoint includes every write acknowledged before this call. */
  async #makeCheckpoint(name: string): Promise<StoreOutcome> {
    if (this.#checkpoint === undefined) {
      throw new ClusterError("INVALID_ARGUMENT", "checkpoints are not enabled on this node");
    }
    const made = await this.#checkpoint(name);
    let keys = 0;
    for (let partition = 0; partition < this.#context.partitions; partition++) {
      keys += this.#context.census.of(partition).keys;
    }
    return { kind: "checkpointed", ...made, keys };
  }

  async #countHints(): Promise<StoreOutcome> {
    await this.#recount.hintsCounted;
    return { kind: "counts", hints: this.#context.hints.list() };
  }

  async #loadMeta(name: string): Promise<StoreOutcome> {
    return { kind: "meta", bytes: await this.#context.engine.get(metaKey(name)) };
  }

  /**
   * Always syncs, because votes and epochs must survive a power cut under any durability setting.
   * Uses reserved space, because adding a node may be the remedy for a full disk.
   */
  async #saveMeta({ name, bytes }: StoreWorkOf<"save-meta">): Promise<StoreOutcome> {
    try {
      const options = { sync: true, useReservedSpace: true };
      if (name === "ring") await this.#context.engine.batch(ringWrites(bytes), options);
      else await this.#context.engine.put(metaKey(name), bytes, options);
    } catch (error) {
      this.#failed(error);
      throw error;
    }
    return { kind: "durable" };
  }

  /** Stops early if the node becomes a replica of the partition again. */
  async #dropPartition(partition: Partition): Promise<StoreOutcome> {
    this.#dropping.add(partition);
    this.#context.incarnations.renew(partition, []);
    const isMeant = (): boolean => this.#dropping.has(partition);
    const range = rangeOfPartition(partition, this.#context.partitions);
    const scan = this.#context.engine.scan({ ...range, values: false });
    try {
      while (isMeant()) {
        const pairs = await scan.nextMany(removedAtOnce);
        const keys = pairs
          .map(([engineKey]) => keyIn(engineKey))
          .filter((key) => key !== undefined);
        const failure = await new Promise((resolve) => this.#writes.remove(keys, isMeant, resolve));
        if (failure !== undefined) return failureOf(failure);
        if (pairs.length < removedAtOnce) break;
      }
      if (isMeant()) await this.#context.floors.forget(partition);
    } finally {
      this.#dropping.delete(partition);
      await scan.close();
    }
    this.#context.incarnations.renew(partition, []);
    return { kind: "durable" };
  }

  #failed(error: unknown): void {
    if (this.#hasFailed || !isFatal(error)) return;
    this.#hasFailed = true;
    this.#onFatal(error);
  }
}
