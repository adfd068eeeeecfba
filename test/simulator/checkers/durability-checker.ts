/**
 * Watches store results to track which nodes have a durable copy of each write. An acknowledged
 * write must keep as many copies as the client was told, unless an injected fault destroys them. A
 * node may delete a hint only after delivering it. Writes below the GC watermark are no longer
 * tracked.
 */

import type { StoreOutcome } from "../../../src/core/events.ts";
import type { Hash, NodeId, Partition } from "../../../src/model/base/ids.ts";
import { type Key, partitionOf, toMapKey } from "../../../src/model/base/key.ts";
import { digestOf } from "../../../src/model/versions/digest.ts";
import type { Dot, Versions } from "../../../src/model/versions/versions.ts";
import type { TestWork } from "../../core/harness/single-writes.ts";
import { includesDot } from "./causality.ts";

/**
 * Where a node stores a write: "own" for its own replica, or a node ID for the hints that it holds
 * for that node.
 */
type Slot = "own" | NodeId;

export interface TrackedWrite {
  readonly key: string;
  readonly partition: Partition;
  readonly dot: Dot;
  readonly value: string;
  /** The dots of the value's other attempts that are below the GC watermark. */
  readonly untrackedDots: Dot[];
  /**
   * Where each node stores this write: in its replica, in hints, or both. A newer write that
   * supersedes this write also counts as a copy.
   */
  readonly locations: Map<NodeId, Set<Slot>>;
  /** Number of durable copies that must remain. 0 until the write is acknowledged. */
  requiredCopies: number;
  /** Number of copies of this write that injected faults destroyed. */
  lost: number;
  /**
   * How many hints for this write were delivered and deleted before the client received its reply.
   */
  delivered: number;
}

/** The tracked writes of one key, oldest first. */
class TrackedKey {
  readonly #all: TrackedWrite[] = [];
  readonly #byValue = new Map<string, TrackedWrite[]>();
  /**
   * Cache for `recordStored`, keyed by node and slot (replica or hint target). `scanned` is the
   * number of writes in `all` that have been checked. `missing` lists the checked writes that the
   * slot does not store.
   */
  readonly #missingBySlot = new Map<
    string,
    { scanned: number; missing: readonly TrackedWrite[] }
  >();

  constructor(all: readonly TrackedWrite[] = []) {
    for (const tracked of all) this.add(tracked);
  }

  get all(): readonly TrackedWrite[] {
    return this.#all;
  }

  add(tracked: TrackedWrite): void {
    this.#all.push(tracked);
    const attempts = this.#byValue.get(tracked.value);
    if (attempts === undefined) this.#byValue.set(tracked.value, [tracked]);
    else attempts.push(tracked);
  }

  attemptsOf(value: string): readonly TrackedWrite[] {
    return this.#byValue.get(value) ?? [];
  }

  /**
   * Records that the node durably stores `versions` in `slot` (its replica or its hints). Checks
   * only the writes not yet stored there, because checking all writes took 10 % of the run time.
   */
  recordStored(node: NodeId, slot: Slot, versions: Versions): void {
    const name = `${node} ${slot}`;
    const { scanned, missing } = this.#missingBySlot.get(name) ?? { scanned: 0, missing: [] };
    const candidates =
      scanned < this.all.length ? [...missing, ...this.all.slice(scanned)] : missing;
    const stillMissing = candidates.filter((tracked) => {
      const slots = tracked.locations.get(node);
      if (slots?.has(slot) === true) return false;
      if (!includesDot(versions, tracked.dot)) return true;
      if (slots === undefined) tracked.locations.set(node, new Set([slot]));
      else slots.add(slot);
      return false;
    });
    this.#missingBySlot.set(name, { scanned: this.all.length, missing: stillMissing });
  }

  /** Clears the cache of missing writes. Call this whenever a node loses a copy of a write. */
  invalidateCache(): void {
    this.#missingBySlot.clear();
  }
}

export class DurabilityChecker {
  readonly violations: string[] = [];
  /** The highest counter in any GC watermark, by partition and actor. */
  readonly #watermarks = new Map<string, number>();
  readonly #partitions: number;
  readonly #ownersOf: (partition: Partition) => number;
  readonly #byKey = new Map<string, TrackedKey>();
  /**
   * Hints that are being delivered. The map key combines the holding node, the target node, the key
   * and the digest.
   */
  readonly #hintsInFlight = new Map<string, Versions>();
  /**
   * The versions of each write that is applied but not yet durable. The store reports versions in
   * its `written` result only, so they are kept here until the `durable` result arrives.
   */
  readonly #written = new Map<TestWork, Versions>();

  /** `ownersOf` returns a partition's number of owners, excluding pending owners. */
  constructor(partitions: number, ownersOf: (partition: Partition) => number) {
    this.#partitions = partitions;
    this.#ownersOf = ownersOf;
  }

  onStoreResult(node: NodeId, work: TestWork, outcome: StoreOutcome): void {
    switch (work.kind) {
      case "write":
        if (outcome.kind === "written") this.#written.set(work, outcome.versions);
        if (outcome.kind === "written") this.#track(work.key, outcome.versions);
        if (outcome.kind === "durable") this.#onWriteDurable(node, work);
        break;
      case "merge":
        // The store skips stale entries from an older GC round, but does not report which ones. If
        // it skipped any, count none of the merged entries as durable.
        if (outcome.kind !== "merged" && outcome.kind !== "partly-merged") break;
        if (outcome.stale > 0) break;
        for (const [i, { key, versions }] of work.entries.entries()) {
          if (outcome.kind === "merged" || outcome.unmerged.every(({ index }) => index !== i))
            this.#recordStored(node, "own", key, versions);
        }
        break;
      case "replicate":
        if (outcome.kind !== "replicated") break;
        for (const [i, { key, versions }] of work.writes.entries()) {
          if (outcome.rejected.every(({ index }) => index !== i))
            this.#recordStored(node, "own", key, versions);
        }
        break;
      case "store-hints":
        if (outcome.kind !== "durable") break;
        for (const target of work.targets) {
          this.#recordStored(node, target, work.entry.key, work.entry.versions);
        }
        break;
      case "read-hints":
        if (outcome.kind !== "hints") break;
        for (const { key, versions } of outcome.entries) {
          const name = hintId(node, work.target, { key, digest: digestOf(versions) });
          this.#hintsInFlight.set(name, versions);
        }
        break;
      case "drop-hints":
        if (outcome.kind !== "durable") break;
        for (const entry of work.entries) this.#onHintDropped(node, work.target, entry);
        break;
      case "install-watermark":
        if (outcome.kind === "durable")
          this.#untrackBelowWatermark(work.partition, work.watermark.events);
        break;
      default:
    }
  }

  /**
   * Records an acknowledged put and checks that it has `acks` durable copies. Deletes are checked
   * by `checkHistory` instead.
   */
  onAcknowledged(key: Key, value: string, acks: number): void {
    const attempts = this.#byKey.get(toMapKey(key))?.attemptsOf(value) ?? [];
    const [first] = attempts;
    if (first === undefined) return;
    const nodes = locationsOf(attempts);
    const lost = attempts.reduce((sum, one) => sum + one.lost, 0);
    // Fewer than `acks` copies may remain in the long term. If an owner and its fallback node both
    // acknowledge, hinted handoff merges their copies. If an old and a new owner both acknowledge
    // during a move, the old owner later drops its copy.
    const lasting = lastingCopies([...nodes].map(ownersOfCopies));
    first.requiredCopies = Math.min(acks, lasting + lost, this.#ownersOf(first.partition));
    const delivered = attempts.reduce((sum, one) => sum + one.delivered, 0);
    if (nodes.size + lost + delivered < acks) {
      this.violations.push(
        `${value} has ${acks} acknowledgements but ${nodes.size} durable copies`,
      );
    }
  }

  /** Stops counting the copies on a disk that was lost, rolled back or damaged. */
  onDiskLost(node: NodeId): void {
    for (const history of this.#byKey.values()) {
      for (const tracked of history.all) if (tracked.locations.delete(node)) tracked.lost += 1;
      history.invalidateCache();
    }
  }

  onPartitionDropped(node: NodeId, partition: Partition): void {
    for (const { all } of this.#byKey.values()) {
      if (all[0]?.partition !== partition) continue;
      for (const tracked of all) this.#removeCopy(tracked, node, "own");
    }
  }

  /** Returns the key's acknowledged writes, except those below the GC watermark. */
  acknowledgedWrites(key: Key): readonly TrackedWrite[] {
    return this.#writesOf(key).filter(({ requiredCopies }) => requiredCopies > 0);
  }

  /** The dots of all attempts to write the value. */
  dotsOf(key: Key, value: string): readonly Dot[] {
    const attempts = this.#byKey.get(toMapKey(key))?.attemptsOf(value) ?? [];
    return attempts.flatMap(({ dot, untrackedDots }) => [dot, ...untrackedDots]);
  }

  /** The dots of the value's attempts that no node stores, if the value had several attempts. */
  lostAttemptsOf(key: Key, value: string): readonly Dot[] {
    if (this.dotsOf(key, value).length < 2) return [];
    const attempts = this.#byKey.get(toMapKey(key))!.attemptsOf(value);
    return attempts.filter(({ locations }) => locations.size === 0).map(({ dot }) => dot);
  }

  #track(key: Key, versions: Versions): void {
    const name = toMapKey(key);
    const history = this.#byKey.get(name) ?? new TrackedKey();
    this.#byKey.set(name, history);
    for (const { dot, value } of versions.siblings) {
      const text = Buffer.from(value).toString();
      if (history.attemptsOf(text).some((one) => isSameDot(one.dot, dot))) continue;
      const partition = partitionOf(key, this.#partitions);
      const common = { key: name, partition, dot, value: text, untrackedDots: [] };
      history.add({ locations: new Map(), requiredCopies: 0, lost: 0, delivered: 0, ...common });
    }
  }

  #onWriteDurable(node: NodeId, work: Extract<TestWork, { kind: "write" }>): void {
    const versions = this.#written.get(work);
    this.#written.delete(work);
    if (versions === undefined) return;
    const slots: readonly Slot[] = work.targets.length === 0 ? ["own"] : work.targets;
    for (const slot of slots) this.#recordStored(node, slot, work.key, versions);
  }

  #recordStored(node: NodeId, slot: Slot, key: Key, versions: Versions): void {
    this.#byKey.get(toMapKey(key))?.recordStored(node, slot, versions);
  }

  #onHintDropped(node: NodeId, target: NodeId, entry: { key: Key; digest: Hash }): void {
    const name = hintId(node, target, entry);
    const versions = this.#hintsInFlight.get(name);
    this.#hintsInFlight.delete(name);
    if (versions === undefined) return;
    const kept = this.#writesOf(entry.key).filter(
      ({ locations }) => locations.get(node)?.has(target) === true,
    );
    // If a newer write was merged into the hint during delivery, the store does not delete the
    // hint, so no copy is removed.
    if (kept.some(({ dot }) => !includesDot(versions, dot))) return;
    for (const tracked of kept) {
      this.#removeCopy(tracked, node, target);
      if (tracked.locations.size > 0 || tracked.lost > 0) continue;
      this.violations.push(`node ${node} dropped a hint with the last copy of ${tracked.value}`);
    }
  }

  #removeCopy(tracked: TrackedWrite, node: NodeId, slot: Slot): void {
    const slots = tracked.locations.get(node);
    if (slots?.delete(slot) !== true) return;
    const history = this.#byKey.get(tracked.key);
    history?.invalidateCache();
    if (slots.size > 0) return;
    tracked.locations.delete(node);
    const isDelivered = slot !== "own" && tracked.locations.get(slot)?.has("own") === true;
    if (tracked.requiredCopies === 0 && isDelivered) tracked.delivered += 1;
    // A retried write may survive under the dot of any attempt.
    const { value, partition } = tracked;
    const attempts = history?.attemptsOf(value) ?? [];
    const first = attempts[0] ?? tracked;
    // Removing lost nodes can leave fewer owners than the write had acknowledgements.
    first.requiredCopies = Math.min(first.requiredCopies, this.#ownersOf(partition));
    const { requiredCopies } = first;
    const copies = locationsOf(attempts).size;
    if (attempts.reduce((sum, { lost }) => sum + lost, copies) >= requiredCopies) return;
    const left = `${copies} copies of ${value} are left`;
    this.violations.push(
      `${left} after node ${node} dropped it; ${requiredCopies} were acknowledged`,
    );
  }

  /** Whether any node has installed a GC watermark that covers the dot. */
  isBelowWatermark(key: Key, { actor, counter }: Dot): boolean {
    return (this.#watermarks.get(`${partitionOf(key, this.#partitions)} ${actor}`) ?? 0) >= counter;
  }

  #untrackBelowWatermark(partition: Partition, events: readonly Dot[]): void {
    for (const { actor, counter } of events) {
      const name = `${partition} ${actor}`;
      this.#watermarks.set(name, Math.max(counter, this.#watermarks.get(name) ?? 0));
    }
    const isBelow = ({ dot }: TrackedWrite): boolean =>
      events.some(({ actor, counter }) => actor === dot.actor && counter >= dot.counter);
    for (const [key, { all }] of this.#byKey) {
      if (all[0]?.partition !== partition) continue;
      const kept = new TrackedKey(all.filter((one) => !isBelow(one)));
      // An attempt that a power cut has lost never falls below the watermark.
      for (const { dot, value } of all.filter(isBelow))
        for (const { untrackedDots } of kept.attemptsOf(value)) untrackedDots.push(dot);
      this.#byKey.set(key, kept);
    }
  }

  #writesOf(key: Key): readonly TrackedWrite[] {
    return this.#byKey.get(toMapKey(key))?.all ?? [];
  }
}

/** Returns where each node stores any attempt of a write. */
function locationsOf(attempts: readonly TrackedWrite[]): Map<NodeId, Set<Slot>> {
  const all = new Map<NodeId, Set<Slot>>();
  for (const { locations } of attempts)
    for (const [node, slots] of locations)
      all.set(node, new Set([...(all.get(node) ?? []), ...slots]));
  return all;
}

function isSameDot(a: Dot, b: Dot): boolean {
  return a.actor === b.actor && a.counter === b.counter;
}

/**
 * Returns the owners that one node's copies of a write belong to. A copy in the node's replica
 * belongs to that node, and a hint belongs to its target.
 */
function ownersOfCopies([node, slots]: readonly [NodeId, ReadonlySet<Slot>]): readonly NodeId[] {
  return [...slots].map((slot) => (slot === "own" ? node : slot));
}

/**
 * Returns how many copies of a write are certain to remain after hints are delivered. `copies` has
 * one entry per node that stores the write, listing the owners that it stores the write for. Each
 * node and each owner counts at most once, so the result is the size of a maximum bipartite
 * matching.
 */
export function lastingCopies(copies: readonly (readonly NodeId[])[]): number {
  const [first, ...rest] = copies;
  if (first === undefined) return 0;
  const without = (owner: NodeId) => rest.map((owners) => owners.filter((id) => id !== owner));
  return Math.max(lastingCopies(rest), ...first.map((owner) => 1 + lastingCopies(without(owner))));
}

function hintId(node: NodeId, target: NodeId, entry: { key: Key; digest: Hash }): string {
  return `${node} ${target} ${entry.digest.high}.${entry.digest.low} ${toMapKey(entry.key)}`;
}
