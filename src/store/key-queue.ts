/**
 * Reading, deciding and writing, one at a time for each key, in the order of asking. While writes
 * of a key are on their way to the disk, what they add up to is known here, so the next task
 * builds on it without waiting for any of them.
 *
 * A line of tasks lives as long as it has some, or writes on their way. Afterwards the engine
 * alone says what is held of the key.
 */

import type { Hash, NodeId } from "../core/base/ids.ts";
import { isSameKey, type Key } from "../core/base/key.ts";
import { NumberTable } from "../core/base/number-table.ts";
import type { Versions } from "../core/versions/versions.ts";
import { StoreError } from "./outcomes.ts";
import type { Flight } from "./pending-writes.ts";

/** One copy of a key: the node's own, or a hint for a target. */
export interface Cell {
  readonly target: NodeId;
  versions: Versions;
  /** Of the versions; absent when the copy is. */
  digest: Hash | undefined;
  /** Length of the record; 0 when there is none. */
  bytes: number;
  /** The last write of this copy, if one was made lately. */
  flight: Flight | undefined;
}

/** A step over some copies of a key. */
export interface Task {
  readonly key: Key;
  readonly targets: readonly NodeId[];
  /** Called when it is the first in line and its copies are known. May write. */
  act(line: Line): void;
  fail(error: unknown): void;
}

export type Loaded = Omit<Cell, "target" | "flight">;

export interface QueueParts {
  /** The record that the engine holds, and what it says; both may refuse. */
  fetch(key: Key, target: NodeId): Promise<Uint8Array | undefined>;
  loaded(record: Uint8Array | undefined): Loaded;
  /** A write failed and this is what is there instead of what the cell says. */
  correct(key: Key, cell: Cell, actual: Loaded): void;
}

/** Tasks that wait, in all and for one key. */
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
      task.fail(new StoreError("OVERLOADED", "too many writes wait for the disk"));
      this.#letGo(line);
      return;
    }
    this.#waiting += 1;
    line.tasks.push(task);
    this.#advance(line);
  }

  /** A task wrote a copy of its key. */
  depart(line: Line, cell: Cell, flight: Flight): void {
    cell.flight = flight;
    line.writing += 1;
    flight.onLanding((failure) => this.#land(line, failure));
  }

  /** Resolves when nothing waits and nothing is on its way. */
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

  /** The first task cannot be done; for the next one it is tried again. */
  #refuse(line: Line, error: unknown): void {
    line.isBusy = false;
    this.#waiting -= 1;
    line.tasks.shift()?.fail(error);
    this.#advance(line);
  }

  #land(line: Line, failure: unknown): void {
    line.writing -= 1;
    // Later writes of the key may have been built on this one: nothing goes on before the engine
    // has said what it holds after all.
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
        // The engine is closed or damaged: whoever needs this copy next will be told.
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
  /** Copies of the key on their way to the disk. */
  writing = 0;
  isBusy = false;
  isDoubtful = false;

  constructor(key: Key) {
    this.key = key;
  }

  cellOf(target: NodeId): Cell {
    for (const cell of this.cells) if (cell.target === target) return cell;
    throw new Error("a task names the copies that it needs");
  }

  /** The first of these copies that is not known. */
  missing(targets: readonly NodeId[]): NodeId | undefined {
    for (const target of targets) if (!this.#has(target)) return target;
    return undefined;
  }

  #has(target: NodeId): boolean {
    for (const cell of this.cells) if (cell.target === target) return true;
    return false;
  }
}
