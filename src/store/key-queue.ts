/**
 * Serializes read-modify-write tasks per key, in FIFO order. A key's records stay cached while it
 * has queued tasks or pending writes, so a task can build on earlier writes without waiting for the
 * disk.
 */

import type { Hash, NodeId } from "../core/base/ids.ts";
import { isSameKey, type Key } from "../core/base/key.ts";
import { NumberTable } from "../core/base/number-table.ts";
import type { Versions } from "../core/versions/versions.ts";
import { StoreError } from "./outcomes.ts";
import type { Flight } from "./pending-writes.ts";

/** A key's data record, or its hint record for one target. */
export interface Cell {
  readonly target: NodeId;
  versions: Versions;
  /** The digest of `versions`. Undefined if the record is absent. */
  digest: Hash | undefined;
  /** The encoded size, or 0 if the record is absent. */
  bytes: number;
  /** The latest write of this record since it was cached. */
  flight: Flight | undefined;
}

export interface Task {
  readonly key: Key;
  readonly targets: readonly NodeId[];
  /** Called when the task is first in the queue and the records of `targets` are loaded. */
  act(line: Line): void;
  fail(error: unknown): void;
}

export type Loaded = Omit<Cell, "target" | "flight">;

export interface QueueParts {
  /** Reads a record from the engine. An error here or in `decode` fails the current task. */
  fetch(key: Key, target: NodeId): Promise<Uint8Array | undefined>;
  loaded(record: Uint8Array | undefined): Loaded;
  /** Replaces the cached state with the engine's state after a failed write. */
  correct(key: Key, cell: Cell, actual: Loaded): void;
}

const waitingMax = 65_536;
const waitingPerKeyMax = 1_024;

export class KeyQueue {
  readonly #parts: QueueParts;
  /** Indexed by the low 32 bits of the token. Keys that collide share an array. */
  readonly #lines = new NumberTable<Line[]>();
  #waiting = 0;
  #onIdle: (() => void)[] = [];

  constructor(parts: QueueParts) {
    this.#parts = parts;
  }

  add(task: Task): void {
    const colliding = this.#lines.get(task.key.low);
    let line = colliding?.find(({ key }) => isSameKey(key, task.key));
    if (line === undefined) {
      line = new Line(task.key);
      if (colliding === undefined) this.#lines.add(task.key.low, [line]);
      else colliding.push(line);
    }
    const isFull = this.#waiting >= waitingMax || line.tasks.length >= waitingPerKeyMax;
    if (isFull) {
      task.fail(
        new StoreError("OVERLOADED", "too many writes are waiting for the disk; retry later"),
      );
      this.#letGo(line);
      return;
    }
    this.#waiting += 1;
    line.tasks.push(task);
    this.#advance(line);
  }

  /** Keeps the key cached until the write completes. */
  depart(line: Line, cell: Cell, flight: Flight): void {
    cell.flight = flight;
    line.writing += 1;
    flight.onLanding((failure) => this.#land(line, failure));
  }

  /** Resolves when there are no queued tasks or pending writes. */
  idle(): Promise<void> {
    if (this.#lines.size === 0) return Promise.resolve();
    return new Promise((resolve) => this.#onIdle.push(resolve));
  }

  #advance(line: Line): void {
    if (line.isBusy) return;
    if (line.isDoubtful) {
      if (line.writing === 0) void this.#settle(line);
      return;
    }
    for (;;) {
      const task = line.tasks[0];
      if (task === undefined) break;
      const missing = line.missing(task.targets);
      if (missing !== undefined) {
        this.#load(line, missing);
        return;
      }
      this.#waiting -= 1;
      line.tasks.shift();
      try {
        task.act(line);
      } catch (error) {
        task.fail(error);
      }
    }
    this.#letGo(line);
  }

  #load(line: Line, target: NodeId): void {
    line.isBusy = true;
    this.#parts.fetch(line.key, target).then(
      (record) => this.#fetched(line, target, record),
      (error: unknown) => this.#refuse(line, error),
    );
  }

  #fetched(line: Line, target: NodeId, record: Uint8Array | undefined): void {
    try {
      const { versions, digest, bytes } = this.#parts.loaded(record);
      line.cells.push({ target, versions, digest, bytes, flight: undefined });
    } catch (error) {
      this.#refuse(line, error);
      return;
    }
    line.isBusy = false;
    this.#advance(line);
  }

  /** Fails only the first task. The next task retries the load. */
  #refuse(line: Line, error: unknown): void {
    line.isBusy = false;
    this.#waiting -= 1;
    line.tasks.shift()?.fail(error);
    this.#advance(line);
  }

  #land(line: Line, failure: unknown): void {
    line.writing -= 1;
    // Later writes may have built on the failed one, so reload the key before running more tasks.
    if (failure !== undefined) line.isDoubtful = true;
    if (line.isDoubtful) this.#advance(line);
    else this.#letGo(line);
  }

  /** Never rejects. */
  async #settle(line: Line): Promise<void> {
    line.isBusy = true;
    for (const cell of line.cells) {
      try {
        const record = await this.#parts.fetch(line.key, cell.target);
        this.#parts.correct(line.key, cell, this.#parts.loaded(record));
      } catch {
        // The engine is closed or corrupt. The next task that loads this record gets the error.
      }
    }
    line.cells.length = 0;
    line.isDoubtful = false;
    line.isBusy = false;
    this.#advance(line);
  }

  #letGo(line: Line): void {
    if (line.writing > 0 || line.tasks.length > 0 || line.isBusy) return;
    const others = this.#lines.take(line.key.low)?.filter((other) => other !== line);
    if (others?.length) this.#lines.add(line.key.low, others);
    if (this.#lines.size > 0 || this.#onIdle.length === 0) return;
    for (const resolve of this.#onIdle.splice(0)) resolve();
  }
}

export class Line {
  readonly key: Key;
  readonly cells: Cell[] = [];
  readonly tasks: Task[] = [];
  writing = 0;
  isBusy = false;
  isDoubtful = false;

  constructor(key: Key) {
    this.key = key;
  }

  cellOf(target: NodeId): Cell {
    for (const cell of this.cells) if (cell.target === target) return cell;
    throw new Error(`record for target ${target} is not loaded; list it in the task's targets`);
  }

  missing(targets: readonly NodeId[]): NodeId | undefined {
    for (const target of targets) if (!this.#has(target)) return target;
    return undefined;
  }

  #has(target: NodeId): boolean {
    for (const cell of this.cells) if (cell.target === target) return true;
    return false;
  }
}
