/**
 * The store's write operations. Each runs as an atomic read-modify-write in its key's queue. Apart
 * from removals, every change is merged with the stored versions.
 */

import type { NodeId } from "../core/base/ids.ts";
import { type Key, partitionOf } from "../core/base/key.ts";
import type { StoreWorkOf } from "../core/events.ts";
import { digestOf, isSameHash } from "../core/versions/digest.ts";
import {
  applyWatermark,
  dropStaleSiblings,
  type GcWatermark,
} from "../core/versions/gc-watermark.ts";
import { truncate } from "../core/versions/vector.ts";
import {
  applyWrite,
  type Change,
  isEmpty,
  isNoOpMerge,
  merge,
  noVersions,
  type Versions,
} from "../core/versions/versions.ts";
import type { Line } from "./key-queue.ts";
import { own } from "./keyspace.ts";
import { type Answers, type Done, failureOf, StoreError } from "./outcomes.ts";
import type { Landing } from "./pending-writes.ts";
import type { Copies } from "./record-store.ts";
import type { StoreContext } from "./store-context.ts";

export interface WritesParts extends StoreContext {
  readonly copies: Copies;
  readonly answers: Answers;
  /** Longer version vectors lose their oldest entries. Undefined means no limit. */
  readonly vectorEntriesMax: number | undefined;
}

const noChanges: readonly Change[] = [];
const ownOnly: readonly NodeId[] = [own];
/** Hints take no part in tombstone GC, so they count as older than every GC round. */
const anyRound = 0;

export class Writes {
  readonly #parts: WritesParts;

  constructor(parts: WritesParts) {
    this.#parts = parts;
  }

  write(work: StoreWorkOf<"write">, done: Done): void {
    const { key, targets } = work;
    this.#parts.copies.add({
      key,
      targets: targets.length === 0 ? ownOnly : targets,
      act: (line) => this.#coordinate(line, work, done),
      fail: (error) => this.#parts.answers.give(done, failureOf(error)),
    });
  }

  merge({ entries, round }: StoreWorkOf<"merge">, done: Done): void {
    let changed = 0;
    let stale = 0;
    const land = this.#landings(entries.length, done, () => ({ kind: "merged", changed, stale }));
    for (const { key, versions } of entries) {
      this.#parts.copies.add({
        key,
        targets: ownOnly,
        act: (line) => {
          const fresh = this.#fresh(line, versions, round);
          if (fresh !== versions) stale += 1;
          if (this.#join(line, own, fresh)) changed += 1;
          whenDurable(line, ownOnly, land);
        },
        fail: land,
      });
    }
  }

  keepHints({ targets, entry }: StoreWorkOf<"keep-hints">, done: Done): void {
    const { copies } = this.#parts;
    const land = this.#landings(1, done, () => ({ kind: "durable" }));
    copies.add({
      key: entry.key,
      targets,
      act: (line) => {
        this.#checkRoom(targets);
        for (const target of targets) this.#join(line, target, entry.versions);
        whenDurable(line, targets, land);
      },
      fail: land,
    });
  }

  dropHints({ target, entries }: StoreWorkOf<"drop-hints">, done: Done): void {
    const land = this.#landings(entries.length, done, () => ({ kind: "durable" }));
    for (const { key, digest } of entries) {
      const isSent = (held: Versions): boolean => isSameHash(digestOf(held), digest);
      this.#drop(key, target, isSent, land);
    }
  }

  /** Applies `change` to the data records of `keys`. */
  rewrite(keys: readonly Key[], change: (versions: Versions) => Versions): Promise<void> {
    const { copies } = this.#parts;
    return new Promise((resolve, reject) => {
      const land = afterAll(keys.length, (failure) => {
        if (failure === undefined) resolve();
        else reject(failure);
      });
      const act = (line: Line): void => {
        const cell = line.cellOf(own);
        const changed = change(cell.versions);
        if (changed !== cell.versions) copies.write(line, cell, changed);
        whenDurable(line, ownOnly, land);
      };
      for (const key of keys) copies.add({ key, targets: ownOnly, act, fail: land });
    });
  }

  /** Deletes the data records of `keys`, checking `shouldDelete` just before each one. */
  remove(keys: readonly Key[], isMeant: () => boolean, landed: Landing): void {
    const land = afterAll(keys.length, landed);
    for (const key of keys) this.#drop(key, own, isMeant, land);
  }

  #coordinate(line: Line, work: StoreWorkOf<"write">, done: Done): void {
    const { answers, floors, incarnations, partitions, vectorEntriesMax } = this.#parts;
    const { key, context, change, olderChanges = noChanges, targets } = work;
    const copies = targets.length === 0 ? ownOnly : targets;
    if (targets.length > 0) this.#checkRoom(targets);
    const partition = partitionOf(key, partitions);
    const floor = floors.of(partition);
    const held = currentOf(line, copies);
    // Peers assume that versions sent with a GC round already have that round's watermark applied.
    const current = targets.length === 0 ? applyWatermark(held, floor) : held;
    const round = targets.length === 0 ? floor.round : anyRound;
    let base = current;
    for (const older of olderChanges) {
      base = applyWrite(base, context, incarnations.next(partition, targets), older).versions;
    }
    const written = applyWrite(base, context, incarnations.next(partition, targets), change);
    let { versions } = written;
    const siblings = versions.siblings.length;
    // A write that leaves only its own values is exempt, so any exported set can be imported.
    if (siblings > 1 + olderChanges.length && siblings > current.siblings.length) {
      const bytes = versions.siblings.reduce((sum, { value }) => sum + value.length, 0);
      if (siblings > work.siblingsMax || bytes > work.siblingBytesMax) {
        answers.give(done, { kind: "too-many-siblings", siblings, bytes });
        return;
      }
    }
    if (vectorEntriesMax !== undefined) {
      versions = { ...versions, vector: truncate(versions.vector, vectorEntriesMax) };
    }
    for (const target of copies) {
      const cell = line.cellOf(target);
      if (!isNoOpMerge(cell.versions, versions)) this.#parts.copies.write(line, cell, versions);
    }
    const { isDuplicate, context: seen } = written;
    answers.give(done, { kind: "written", versions, context: seen, isDuplicate, round });
    whenDurable(line, copies, (failure) => {
      if (failure === undefined) {
        answers.give(done, { kind: "durable" });
        return;
      }
      // Peers may have received the dot that this node failed to store, so stop using its actor.
      incarnations.renew(partition, targets);
      answers.give(done, failureOf(failure));
    });
  }

  /** Filters versions from an older GC round, so that collected values cannot reappear. */
  #fresh(line: Line, versions: Versions, round: number): Versions {
    const guard = this.#parts.floors.guard(partitionOf(line.key, this.#parts.partitions));
    if (round >= guard.round) return versions;
    return dropStaleSiblings(versions, line.cellOf(own).versions, guard);
  }

  /** Returns true if the record changed. */
  #join(line: Line, target: NodeId, versions: Versions): boolean {
    const cell = line.cellOf(target);
    const joined = merge(cell.versions, versions);
    const merged = target === own ? applyWatermark(joined, this.#floorOf(line.key)) : joined;
    if (isNoOpMerge(cell.versions, merged)) return false;
    this.#parts.copies.write(line, cell, merged);
    return true;
  }

  #drop(key: Key, target: NodeId, isMeant: (held: Versions) => boolean, land: Landing): void {
    const { copies, incarnations, partitions } = this.#parts;
    copies.add({
      key,
      targets: [target],
      act: (line) => {
        const cell = line.cellOf(target);
        if (!isEmpty(cell.versions) && isMeant(cell.versions)) {
          copies.write(line, cell, noVersions);
          const partition = partitionOf(key, partitions);
          if (target !== own) incarnations.renewStandIns(partition, target);
        }
        whenDurable(line, [target], land);
      },
      fail: land,
    });
  }

  #floorOf(key: Key): GcWatermark {
    return this.#parts.floors.of(partitionOf(key, this.#parts.partitions));
  }

  #checkRoom(targets: readonly NodeId[]): void {
    const full = targets.find((target) => this.#parts.hints.isFull(target));
    if (full === undefined) return;
    throw new StoreError(
      "HINTS_FULL",
      `hint storage for node ${full} is full; restart or remove that node`,
    );
  }

  #landings(count: number, done: Done, outcome: () => Parameters<Done>[0]): Landing {
    const { answers } = this.#parts;
    return afterAll(count, (failure) => {
      answers.give(done, failure === undefined ? outcome() : failureOf(failure));
    });
  }
}

function currentOf(line: Line, targets: readonly NodeId[]): Versions {
  let current = noVersions;
  for (const target of targets) current = merge(current, line.cellOf(target).versions);
  return current;
}

/** Calls back when the latest writes of these records are durable or have failed. */
function whenDurable(line: Line, targets: readonly NodeId[], landed: Landing): void {
  const land = targets.length === 1 ? landed : afterAll(targets.length, landed);
  for (const target of targets) {
    const { flight } = line.cellOf(target);
    if (flight === undefined) land(undefined);
    else flight.onLanding(land);
  }
}

/** Returns a callback that invokes `onDone` on its `count`th call, with the first failure. */
function afterAll(count: number, landed: Landing): Landing {
  let left = count;
  let first: unknown;
  if (left === 0) landed(undefined);
  return (failure) => {
    first ??= failure;
    left -= 1;
    if (left === 0) landed(first);
  };
}
