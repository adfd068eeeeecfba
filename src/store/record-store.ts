/**
 * Reads and writes data and hint records. Each write synchronously updates the Merkle tree and GC
 * statistics, or the hint counts.
 */

import { valueBytesMax, type WriteOptions } from "../../native-free-engine/index.ts";
import type { NodeId } from "../core/base/ids.ts";
import type { Key } from "../core/base/key.ts";
import { digestOf } from "../core/versions/digest.ts";
import { isEmpty, isTombstone, noVersions, type Versions } from "../core/versions/versions.ts";
import type { ActorTable } from "./actor-table.ts";
import { type Cell, KeyQueue, type Line, type Loaded, type Task } from "./key-queue.ts";
import { copyKey, own } from "./keyspace.ts";
import { StoreError } from "./outcomes.ts";
import type { Flight, Flights } from "./pending-writes.ts";
import { decodeRecord, encodeRecord } from "./record.ts";
import type { StoreContext } from "./store-context.ts";

export interface CopiesParts extends StoreContext {
  readonly actors: ActorTable;
  readonly flights: Flights;
  /** Stores the times of version vector entries, which truncation by age needs. */
  readonly keepTimes: boolean;
}

/** Tombstones and writes that shrink a record free space, so a full disk accepts them. */
const freeing: WriteOptions = { useReservedSpace: true };
const absent: Loaded = { versions: noVersions, digest: undefined, bytes: 0 };

export class Copies {
  readonly #parts: CopiesParts;
  readonly #queue: KeyQueue;

  constructor(parts: CopiesParts) {
    this.#parts = parts;
    this.#queue = new KeyQueue({
      fetch: (key, target) => parts.engine.get(copyKey(key, target)),
      loaded: (record) => this.#loaded(record),
      correct: (key, cell, actual) => this.#account(key, cell, actual),
    });
  }

  /**
   * Reads from the engine, which has every acknowledged write. A synchronous read would save 0.2
   * µs, but would block the event loop on a slow disk.
   */
  read(key: Key, target: NodeId): Promise<Versions> {
    return this.#parts.engine
      .get(copyKey(key, target))
      .then((bytes) => (bytes === undefined ? noVersions : this.decode(bytes)));
  }

  /** Throws CORRUPTION if the record is malformed. */
  decode(bytes: Uint8Array): Versions {
    const decoded = decodeRecord(bytes, this.#parts.actors);
    if (decoded.kind === "versions") return decoded.versions;
    throw new StoreError("CORRUPTION", `the store contains ${decoded.why}`);
  }

  add(task: Task): void {
    this.#queue.add(task);
  }

  /** Must be called from a running task. Empty `versions` deletes the record. */
  write(line: Line, cell: Cell, versions: Versions): void {
    const { key } = line;
    const isRemoval = isEmpty(versions);
    const record = isRemoval ? nothing : this.#encode(versions);
    const frees = isTombstone(versions) || record.length < cell.bytes;
    const flight = isRemoval
      ? this.#parts.flights.of(this.#parts.engine.delete(copyKey(key, cell.target)))
      : this.#put(copyKey(key, cell.target), record, frees ? freeing : undefined);
    const digest = isRemoval ? undefined : digestOf(versions);
    this.#account(key, cell, { versions, digest, bytes: record.length });
    this.#queue.depart(line, cell, flight);
    if (cell.target === own) return;
    const { hints } = this.#parts;
    hints.writing(cell.target, 1);
    flight.onLanding(() => hints.writing(cell.target, -1));
  }

  idle(): Promise<void> {
    return this.#queue.idle();
  }

  #loaded(record: Uint8Array | undefined): Loaded {
    if (record === undefined) return absent;
    const versions = this.decode(record);
    return { versions, digest: digestOf(versions), bytes: record.length };
  }

  #encode(versions: Versions): Uint8Array {
    const { actors, keepTimes } = this.#parts;
    const record = encodeRecord(versions, actors, { keepTimes });
    if (record.length <= valueBytesMax) return record;
    throw new StoreError(
      "VALUE_TOO_LARGE",
      `the key's siblings total ${record.length} bytes, over the limit of ${valueBytesMax}`,
    );
  }

  #put(key: Uint8Array, value: Uint8Array, options: WriteOptions | undefined): Flight {
    const { engine, actors, flights } = this.#parts;
    const named = actors.takeNamed();
    if (named.length === 0) return flights.of(engine.put(key, value, options));
    const lines = named.map((index) => actors.lineOf(index));
    const flight = flights.of(engine.batch([...lines, { type: "put", key, value }], options));
    flight.onLanding((failure) => {
      if (failure === undefined) actors.saved(named);
    });
    return flight;
  }

  /** Updates the cached record and the trees and counts derived from it. */
  #account(key: Key, cell: Cell, now: Loaded): void {
    if (cell.target === own) {
      this.#parts.trees.replace(key, cell.digest, now.digest);
      this.#parts.census.changed(
        key,
        cell.digest === undefined ? undefined : cell.versions,
        now.digest === undefined ? undefined : now.versions,
      );
    } else {
      const engineKey = copyKey(key, cell.target);
      this.#parts.hints.changed(cell.target, { engineKey, before: cell.bytes, after: now.bytes });
    }
    cell.versions = now.versions;
    cell.digest = now.digest;
    cell.bytes = now.bytes;
  }
}

const nothing = new Uint8Array(0);
