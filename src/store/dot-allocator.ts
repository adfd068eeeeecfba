/**
 * Allocates dots. A dot implies all earlier writes of its actor to the same key. A node may
 * therefore use an actor for a partition only while it stores all of that actor's writes there. The
 * node switches to a new actor when it drops or regains the partition, hands off hints, or fails a
 * write. Partitions that have switched equally often share an actor.
 *
 * A node uses separate actors as an owner and as a fallback for each set of owners, because it
 * stores different data in each role. The allocator's state is never loaded from disk.
 */
import { assert } from "../../native-free-engine/base/assert.ts";
import type { Actor, NodeId, Partition } from "../core/base/ids.ts";
import type { Dot } from "../core/versions/versions.ts";

interface ActorCounters {
  readonly actor: Actor;
  /** The last counter used in each partition. A Float64Array would make V8 box the values. */
  readonly counters: number[];
}

interface WriterRole {
  readonly targets: readonly NodeId[];
  /** How often each partition has switched to a new actor. Each count is an index into `actors`. */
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

  /** Returns an unused dot. `targets` lists the owners for a hinted write, or else is empty. */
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

  /** Switches the partition to a new actor. Call this if writes of the old actor may be missing. */
  renewActor(partition: Partition, targets: readonly NodeId[]): void {
    this.#roleOf(targets).renewalCounts[partition]! += 1;
  }

  /** Switches to new actors for hinted writes to `target`. Call this after deleting such hints. */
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
