/**
 * Tracks where each write is durable, using only store results. An acknowledged write must have and
 * keep the reported number of copies, apart from disks that a fault destroyed. A hint may be
 * dropped only after delivery. Tracking ends when the GC watermark passes the write.
 */

import type { Hash, NodeId, Partition } from "../../src/core/base/ids.ts";
import { type Key, partitionOf, toMapKey } from "../../src/core/base/key.ts";
import type { StoreOutcome, StoreWork } from "../../src/core/events.ts";
import { digestOf } from "../../src/core/versions/digest.ts";
import type { Dot, Versions } from "../../src/core/versions/versions.ts";
import { reaches } from "./reach.ts";

/** A node's own replica, or its hints for the given target. */
type Slot = "own" | NodeId;

export interface Tracked {
  readonly key: string;
  readonly partition: Partition;
  readonly dot: Dot;
  readonly value: string;
  /** Per node, the slots that hold the write or a write that supersedes it. */
  readonly at: Map<NodeId, Set<Slot>>;
  /** Copies that must remain. 0 until the write is acknowledged. */
  need: number;
  /** Copies that a fault destroyed. */
  lost: number;
  /** Hints that were delivered and dropped before the client got its reply. */
  delivered: number;
}

/** The tracked writes of one key, oldest first. */
class History {
  readonly #all: Tracked[] = [];
  readonly #byValue = new Map<string, Tracked[]>();
  /** Per node and slot, the writes that are missing among the first `scanned` entries of `all`. */
  readonly #lacks = new Map<string, { looked: number; lacking: readonly Tracked[] }>();

  constructor(all: readonly Tracked[] = []) {
    for (const tracked of all) this.add(tracked);
  }

  get all(): readonly Tracked[] {
    return this.#all;
  }

  add(tracked: Tracked): void {
    this.#all.push(tracked);
    const twins = this.#byValue.get(tracked.value);
    if (twins === undefined) this.#byValue.set(tracked.value, [tracked]);
    else twins.push(tracked);
  }

  of(value: string): readonly Tracked[] {
    return this.#byValue.get(value) ?? [];
  }

  /** Checks only the writes that the slot lacks. Scanning all of them took 10 % of the run time. */
  reached(node: NodeId, slot: Slot, versions: Versions): void {
    const name = `${node} ${slot}`;
    const { looked, lacking } = this.#lacks.get(name) ?? { looked: 0, lacking: [] };
    const candidates = looked < this.all.length ? [...lacking, ...this.all.slice(looked)] : lacking;
    const still = candidates.filter((tracked) => {
      const slots = tracked.at.get(node);
      if (slots?.has(slot) === true) return false;
      if (!reaches(versions, tracked.dot)) return true;
      if (slots === undefined) tracked.at.set(node, new Set([slot]));
      else slots.add(slot);
      return false;
    });
    this.#lacks.set(name, { looked: this.all.length, lacking: still });
  }

  /** Call this when a write is removed from any slot. */
  left(): void {
    this.#lacks.clear();
  }
}

export class Durability {
  readonly wrongs: string[] = [];
  readonly #partitions: number;
  readonly #ownersOf: (partition: Partition) => number;
  readonly #byKey = new Map<string, History>();
  /** Hints that were read for delivery, by holder, target, key and digest. */
  readonly #handedOut = new Map<string, Versions>();
  /** Versions from each pending write's `written` result. The `durable` result omits them. */
  readonly #written = new Map<StoreWork, Versions>();

  /** `ownersOf` returns a partition's number of owners, excluding pending owners. */
  constructor(partitions: number, ownersOf: (partition: Partition) => number) {
    this.#partitions = partitions;
    this.#ownersOf = ownersOf;
  }

  stored(node: NodeId, work: StoreWork, outcome: StoreOutcome): void {
    switch (work.kind) {
      case "write":
        if (outcome.kind === "written") this.#written.set(work, outcome.versions);
        if (outcome.kind === "written") this.#begin(work.key, outcome.versions);
        if (outcome.kind === "durable") this.#coordinated(node, work);
        break;
      case "merge":
        // The store skipped some entries if they came from an older GC round.
        if (outcome.kind !== "merged" || outcome.stale > 0) break;
        for (const { key, versions } of work.entries) this.#reached(node, "own", key, versions);
        break;
      case "keep-hints":
        if (outcome.kind !== "durable") break;
        for (const target of work.targets) {
          this.#reached(node, target, work.entry.key, work.entry.versions);
        }
        break;
      case "read-hints":
        if (outcome.kind !== "hints") break;
        for (const { key, versions } of outcome.entries) {
          const name = handName(node, work.target, { key, digest: digestOf(versions) });
          this.#handedOut.set(name, versions);
        }
        break;
      case "drop-hints":
        if (outcome.kind !== "durable") break;
        for (const entry of work.entries) this.#dropped(node, work.target, entry);
        break;
      case "raise-floor":
        if (outcome.kind === "durable") this.#forget(work.partition, work.floor.events);
        break;
      default:
    }
  }

  /** Records an acknowledged put. The history checker covers deletes. */
  acknowledged(key: Key, value: string, acks: number): void {
    const twins = this.#byKey.get(toMapKey(key))?.of(value) ?? [];
    const [first] = twins;
    if (first === undefined) return;
    const nodes = new Set(twins.flatMap(({ at }) => [...at.keys()]));
    const lost = twins.reduce((sum, one) => sum + one.lost, 0);
    // `acks` can exceed the number of permanent copies: a slow owner and its fallback node may both
    // reply, and so may the current and pending owners during a move.
    const owners = new Set(twins.flatMap(({ at }) => [...at].flatMap(ownersIn)));
    first.need = Math.min(acks, owners.size + lost, this.#ownersOf(first.partition));
    const delivered = twins.reduce((sum, one) => sum + one.delivered, 0);
    if (nodes.size + lost + delivered < acks) {
      this.wrongs.push(`${value} has ${acks} acknowledgements but ${nodes.size} durable copies`);
    }
  }

  /** Stops counting the copies on a disk that was lost, rolled back or damaged. */
  destroyed(node: NodeId): void {
    for (const history of this.#byKey.values()) {
      for (const tracked of history.all) if (tracked.at.delete(node)) tracked.lost += 1;
      history.left();
    }
  }

  removed(node: NodeId, partition: Partition): void {
    for (const { all } of this.#byKey.values()) {
      if (all[0]?.partition !== partition) continue;
      for (const tracked of all) this.#leave(tracked, node, "own");
    }
  }

  /** Acknowledged writes to the key that are above the GC watermark. */
  acknowledgedOf(key: Key): readonly Tracked[] {
    return this.#of(key).filter(({ need }) => need > 0);
  }

  /** The dots of all attempts to write the value. */
  dotsOf(key: Key, value: string): readonly Dot[] {
    return (this.#byKey.get(toMapKey(key))?.of(value) ?? []).map(({ dot }) => dot);
  }

  #begin(key: Key, versions: Versions): void {
    const name = toMapKey(key);
    const history = this.#byKey.get(name) ?? new History();
    this.#byKey.set(name, history);
    for (const { dot, value } of versions.siblings) {
      const text = Buffer.from(value).toString();
      if (history.of(text).some((one) => isSame(one.dot, dot))) continue;
      const partition = partitionOf(key, this.#partitions);
      const about = { key: name, partition, dot, value: text };
      history.add({ at: new Map(), need: 0, lost: 0, delivered: 0, ...about });
    }
  }

  #coordinated(node: NodeId, work: Extract<StoreWork, { kind: "write" }>): void {
    const versions = this.#written.get(work);
    this.#written.delete(work);
    if (versions === undefined) return;
    const slots: readonly Slot[] = work.targets.length === 0 ? ["own"] : work.targets;
    for (const slot of slots) this.#reached(node, slot, work.key, versions);
  }

  #reached(node: NodeId, slot: Slot, key: Key, versions: Versions): void {
    this.#byKey.get(toMapKey(key))?.reached(node, slot, versions);
  }

  #dropped(node: NodeId, target: NodeId, entry: { key: Key; digest: Hash }): void {
    const name = handName(node, target, entry);
    const versions = this.#handedOut.get(name);
    this.#handedOut.delete(name);
    if (versions === undefined) return;
    const kept = this.#of(entry.key).filter(({ at }) => at.get(node)?.has(target) === true);
    // The store keeps a hint that was merged with a newer one during delivery.
    if (kept.some(({ dot }) => !reaches(versions, dot))) return;
    for (const tracked of kept) {
      this.#leave(tracked, node, target);
      if (tracked.at.size > 0 || tracked.lost > 0) continue;
      this.wrongs.push(`node ${node} dropped a hint with the last copy of ${tracked.value}`);
    }
  }

  #leave(tracked: Tracked, node: NodeId, slot: Slot): void {
    const slots = tracked.at.get(node);
    if (slots?.delete(slot) !== true) return;
    const history = this.#byKey.get(tracked.key);
    history?.left();
    if (slots.size > 0) return;
    tracked.at.delete(node);
    const isDelivered = slot !== "own" && tracked.at.get(slot)?.has("own") === true;
    if (tracked.need === 0 && isDelivered) tracked.delivered += 1;
    if (tracked.at.size + tracked.lost >= tracked.need) return;
    const { value, need } = tracked;
    // A retried write may survive under the dot of another attempt.
    if ((history?.of(value).length ?? 0) > 1) return;
    const left = `${tracked.at.size} copies of ${value} are left`;
    this.wrongs.push(`${left} after node ${node} dropped it; ${need} were acknowledged`);
  }

  #forget(partition: Partition, events: readonly Dot[]): void {
    const isBelow = ({ dot }: Tracked): boolean =>
      events.some(({ actor, counter }) => actor === dot.actor && counter >= dot.counter);
    for (const [key, { all }] of this.#byKey) {
      if (all[0]?.partition !== partition) continue;
      this.#byKey.set(key, new History(all.filter((one) => !isBelow(one))));
    }
  }

  #of(key: Key): readonly Tracked[] {
    return this.#byKey.get(toMapKey(key))?.all ?? [];
  }
}

function isSame(a: Dot, b: Dot): boolean {
  return a.actor === b.actor && a.counter === b.counter;
}

/** The owners on behalf of which a node stores a write. */
function ownersIn([node, slots]: readonly [NodeId, ReadonlySet<Slot>]): readonly NodeId[] {
  return [...slots].map((slot) => (slot === "own" ? node : slot));
}

function handName(node: NodeId, target: NodeId, entry: { key: Key; digest: Hash }): string {
  return `${node} ${target} ${entry.digest.high}.${entry.digest.low} ${toMapKey(entry.key)}`;
}
