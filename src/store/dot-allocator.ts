/**
 * Allocates dots. A dot implies all earlier writes of its actor to the same key, so an actor is
 * valid for a partition only while the node has everything that the actor wrote there. The actor is
 * renewed when the partition is dropped or regained, hints are handed off, or a write fails.
 * Partitions with the same number of renewals share an actor.
 *
 * Each role (owner, or fallback for one set of targets) stores different data and so has separate
 * actors. The allocator's state is never loaded from disk.
 */
import { assert } from "../../native-free-engine/base/assert.ts";
import type { Actor, NodeId, Partition } from "../core/base/ids.ts";
import type { Dot } from "../core/versions/versions.ts";

interface ActorCounters {
  readonly actor: Actor;
  /** The last counter per partition. Not a Float64Array, whose values V8 would heap-allocate. */
  readonly counters: number[];
}

interface WriterRole {
  readonly targets: readonly NodeId[];
  /** How often each partition has switched to a new actor. The count indexes `actors`. */
  readonly renewalCounts: Uint32Array;
  readonly actors: (ActorCounters | undefined)[];
}

export class DotAllocator {
  readonly #newActor: () => Actor;
  readonly #partitionCount: number;
  readonly #ownerRole: WriterRole;
  readonly #fallbackRoles = new Map<string, WriterRole>();

  constructor(newActor: () => Actor, partitions: number) {
    this.#newActor = newActor;
    this.#partitionCount = partitions;
    this.#ownerRole = this.#createRole([]);
  }

  /** Returns an unused dot. `targets` lists the owners that a hint is for; empty on an owner. */
  nextDot(partition: Partition, targets: readonly NodeId[]): Dot {
    const role = this.#roleOf(targets);
    const renewals = role.renewalCounts[partition];
    assert(renewals !== undefined, "partition is out of range");
    role.actors[renewals] ??= {
      actor: this.#newActor(),
      counters: new Array<number>(this.#partitionCount).fill(0),
    };
    const { actor, counters } = role.actors[renewals];
    counters[partition]! += 1;
    return { actor, counter: counters[partition]! };
  }

  /** Switches the partition to a new actor, because the node may lack writes of the current one. */
  renewActor(partition: Partition, targets: readonly NodeId[]): void {
    this.#roleOf(targets).renewalCounts[partition]! += 1;
  }

  /** Switches to new actors for hinted writes to `target`, after hints for it were deleted. */
  renewFallbackActors(partition: Partition, target: NodeId): void {
    for (const role of this.#fallbackRoles.values()) {
      if (role.targets.includes(target)) role.renewalCounts[partition]! += 1;
    }
  }

  #roleOf(targets: readonly NodeId[]): WriterRole {
    if (targets.length === 0) return this.#ownerRole;
    const name = targets.join();
    let role = this.#fallbackRoles.get(name);
    if (role === undefined) {
      role = this.#createRole(targets);
      this.#fallbackRoles.set(name, role);
    }
    return role;
  }

  #createRole(targets: readonly NodeId[]): WriterRole {
    return { targets, renewalCounts: new Uint32Array(this.#partitionCount), actors: [] };
  }
}
