/**
 * A node of the tombstone GC model: an in-memory store that uses the real version and watermark
 * rules. A restart loses unsynced data. Mutants inject bugs through `NodeBehaviour`.
 */

import type { Actor, NodeId } from "../../src/core/base/ids.ts";
import type { StoreOutcome, StoreWork } from "../../src/core/events.ts";
import {
  advanceWatermark,
  applyWatermark,
  dropBelowWatermark,
  dropStaleSiblings,
  emptyWatermark,
  type GcWatermark,
  hasCausalMetadata,
  sortedEvents,
  toWatermarkUpdate,
  type WatermarkUpdate,
} from "../../src/core/versions/gc-watermark.ts";
import { collectableAt } from "../../src/core/versions/last-write-wins.ts";
import {
  applyWrite,
  type CausalContext,
  coversDot,
  isEmpty,
  isTombstone,
  merge,
  noVersions,
  siblingAt,
  type Versions,
} from "../../src/core/versions/versions.ts";

/** The watermark functions of the store. Mutants override them. */
export interface Rules {
  stripped(versions: Versions, floor: GcWatermark): Versions;
  withoutStale(incoming: Versions, held: Versions, floor: GcWatermark): Versions;
  withoutUnproven(versions: Versions, floor: GcWatermark): Versions;
}

export const realRules: Rules = {
  stripped: applyWatermark,
  withoutStale: dropStaleSiblings,
  withoutUnproven: dropBelowWatermark,
};

export interface Hint {
  readonly key: string;
  readonly target: NodeId;
  versions: Versions;
}

export interface Disk {
  readonly data: Map<string, Versions>;
  readonly hints: readonly Hint[];
  readonly floor: GcWatermark;
  readonly promised: number;
}

export interface NodeWays {
  readonly rules: Rules;
  /** For the `lateCut` mutant: returns the highest counter per actor across all nodes. */
  readonly lateCut: (() => ReadonlyMap<Actor, number>) | undefined;
  readonly looseIgnoresHints: boolean;
  /** Keeps counters per key and resets them when the key is collected (riak_kv#679). */
  readonly countersPerKey: boolean;
  readonly keepsActor: boolean;
  readonly reusesStandIn: boolean;
  readonly trustsOldDisk: boolean;
  newActor(): Actor;
}

export class ModelNode {
  readonly id: NodeId;
  readonly ways: NodeWays;
  data = new Map<string, Versions>();
  hints: Hint[] = [];
  floor: GcWatermark = emptyWatermark;
  guard: GcWatermark = emptyWatermark;
  promised = 0;
  isUp = true;
  /** Incremented on restart, so that callbacks from before the restart are ignored. */
  life = 0;
  #disk: Disk = { data: new Map(), hints: [], floor: emptyWatermark, promised: 0 };
  #seen = new Map<Actor, number>();
  #actor: Actor;
  #standIn: Actor;
  readonly #counters = new Map<string, number>();

  constructor(id: NodeId, ways: NodeWays) {
    this.id = id;
    this.ways = ways;
    this.#actor = ways.newActor();
    this.#standIn = ways.newActor();
  }

  get(key: string): Versions {
    return this.data.get(key) ?? noVersions;
  }

  get seen(): ReadonlyMap<Actor, number> {
    return this.#seen;
  }

  /**
   * Merges remote versions sent in GC round `round`. Returns false if any were dropped as stale.
   */
  join(key: string, versions: Versions, round: number): boolean {
    const held = this.get(key);
    const { rules } = this.ways;
    const isOld = round < this.guard.round;
    const fresh = isOld ? rules.withoutStale(versions, held, this.guard) : versions;
    this.put(key, merge(held, fresh));
    return fresh === versions;
  }

  coordinate(key: string, context: CausalContext, change: Parameters<typeof applyWrite>[3]) {
    const base = this.ways.rules.stripped(this.get(key), this.floor);
    const dot = { actor: this.#actor, counter: this.#next(key, this.#actor, base) };
    const written = applyWrite(base, context, dot, change);
    this.put(key, written.versions);
    return { ...written, dot, round: this.floor.round };
  }

  /** Coordinates a write as a fallback node and stores a hint for each target. */
  standIn(
    key: string,
    context: CausalContext,
    change: Parameters<typeof applyWrite>[3],
    targets: readonly NodeId[],
  ) {
    const mine = this.hints.filter((hint) => hint.key === key && targets.includes(hint.target));
    const base = mine.map(({ versions }) => versions).reduce(merge, noVersions);
    const dot = { actor: this.#standIn, counter: this.#next(key, this.#standIn, base) };
    const written = applyWrite(base, context, dot, change);
    for (const target of targets) this.keep(key, target, written.versions);
    return { ...written, dot, round: 0 };
  }

  keep(key: string, target: NodeId, versions: Versions): void {
    const known = this.hints.find((hint) => hint.key === key && hint.target === target);
    if (known === undefined) this.hints.push({ key, target, versions });
    else known.versions = merge(known.versions, versions);
    // A hint must be durable before it is acknowledged.
    this.#disk = { ...this.#disk, hints: this.hints.map((hint) => ({ ...hint })) };
  }

  drop(hint: Hint): void {
    this.hints = this.hints.filter((each) => each !== hint);
    this.#disk = { ...this.#disk, hints: this.hints.map((each) => ({ ...each })) };
    if (!this.ways.reusesStandIn) this.#standIn = this.ways.newActor();
  }

  put(key: string, versions: Versions): void {
    const form = this.ways.rules.stripped(versions, this.floor);
    if (isEmpty(form)) {
      this.data.delete(key);
      if (this.ways.countersPerKey) this.#counters.delete(`${key} ${this.#actor}`);
    } else this.data.set(key, form);
    this.#see(form);
  }

  sync(): void {
    const { data, hints, floor, promised } = this;
    const copies = hints.map((hint) => ({ ...hint }));
    this.#disk = { data: new Map(data), hints: copies, floor, promised };
  }

  /** Makes one key durable and leaves other writes unsynced. */
  syncKey(key: string): void {
    const held = this.data.get(key);
    if (held === undefined) this.#disk.data.delete(key);
    else this.#disk.data.set(key, held);
  }

  image(): Disk {
    this.sync();
    return { ...this.#disk, data: new Map(this.#disk.data) };
  }

  /** Restarts from the synced state, or from the given disk image. */
  restart(disk: Disk = this.#disk): void {
    this.life += 1;
    this.data = new Map(disk.data);
    this.hints = disk.hints.map((hint) => ({ ...hint }));
    this.floor = disk.floor;
    this.guard = disk.floor;
    this.promised = disk.promised;
    this.#seen = new Map();
    for (const versions of this.data.values()) this.#see(versions);
    this.sync();
    if (this.ways.keepsActor) return;
    this.#actor = this.ways.newActor();
    this.#standIn = this.ways.newActor();
  }

  /** Takes a new actor ID, as required when ownership of the partition was interrupted. */
  renew(): void {
    this.#actor = this.ways.newActor();
  }

  run(work: StoreWork, isHolder: boolean): StoreOutcome {
    switch (work.kind) {
      case "survey-rounds":
        return { kind: "rounds", rounds: [this.#state()] };
      case "cut": {
        this.sync();
        const events = new Map(this.floor.events);
        for (const [actor, counter] of this.#seen) {
          if ((events.get(actor) ?? 0) < counter) events.set(actor, counter);
        }
        const about = { round: this.floor.round, promised: this.promised };
        return { kind: "cut", ready: true, ...about, events: sortedEvents(events) };
      }
      case "loose": {
        const isClear = work.isHolder || isHolder || this.data.size === 0;
        const hasNone = this.ways.looseIgnoresHints || this.hints.length === 0;
        return { kind: "loose", isFree: isClear && hasNone };
      }
      case "promise":
        if (work.round <= this.promised) {
          return { kind: "failed", code: "CONFLICT", message: "", applied: "no" };
        }
        this.promised = work.round;
        this.sync();
        return { kind: "durable" };
      case "read-floor":
        return { kind: "floor", floor: toWatermarkUpdate(this.floor), promised: this.promised };
      case "raise-floor":
        this.#raise(work.floor);
        return { kind: "durable" };
      default:
        throw new Error(`unsupported store operation in the GC model: ${work.kind}`);
    }
  }

  #raise(news: WatermarkUpdate): void {
    if (news.round <= this.floor.round) return;
    const late = this.ways.lateCut?.();
    const events = late === undefined ? news.events : sortedEvents(late);
    const floor = advanceWatermark(this.floor, { ...news, events });
    const isProven = this.ways.trustsOldDisk || this.promised >= floor.round;
    if (!isProven && this.data.size > 0) {
      for (const [key, versions] of [...this.data]) {
        this.put(key, this.ways.rules.withoutUnproven(versions, floor));
      }
      this.renew();
    }
    this.floor = floor;
    this.guard = floor;
    for (const [key, versions] of [...this.data]) this.put(key, versions);
    this.sync();
  }

  #state() {
    const held = [...this.data.values()];
    const ends = held.flatMap(({ siblings }) =>
      siblings.map((one) => collectableAt(one, siblings)),
    );
    const expiring = ends.filter((end) => end > 0);
    const promised = this.ways.trustsOldDisk ? this.floor.round : this.promised;
    return {
      partition: 0,
      round: this.floor.round,
      promised,
      isSweeping: false,
      expiresFrom: expiring.length === 0 ? 0 : Math.min(...expiring),
      reapable: held.filter(hasCausalMetadata).length,
      tombstones: held.filter(isTombstone).length,
    };
  }

  #see({ vector, dots, siblings }: Versions): void {
    for (const { actor, counter } of [...vector, ...dots, ...siblings.map(({ dot }) => dot)]) {
      if ((this.#seen.get(actor) ?? 0) < counter) this.#seen.set(actor, counter);
    }
  }

  #next(key: string, actor: Actor, base: Versions): number {
    const name = this.ways.countersPerKey ? `${key} ${actor}` : actor;
    let counter = (this.#counters.get(name) ?? 0) + 1;
    while (this.ways.countersPerKey && isTaken(base, { actor, counter })) counter += 1;
    this.#counters.set(name, counter);
    return counter;
  }
}

function isTaken(base: Versions, dot: { actor: Actor; counter: number }): boolean {
  return coversDot(base, dot) || siblingAt(base, dot) !== undefined;
}
