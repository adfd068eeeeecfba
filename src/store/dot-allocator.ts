/**
 * Allocates dots. A dot identifies one write by an actor (a writer ID) and a counter. Replicas
 * assume that a record with a dot reflects all earlier writes of that actor to the key. A node
 * therefore switches a partition to a new actor whenever it may lack some of those writes: when it
 * drops or regains the partition, hands off hints, or fails a write. All partitions take their
 * actors from one list, in order.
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

/** The actors (writer IDs) that this node uses as an owner, or as a fallback for some owners. */
interface WriterRole {
  /** The unreachable owners that the hinted writes are for. Empty when writing as an owner. */
  readonly targets: readonly NodeId[];
  /** For each partition, the index of its current actor in `actors`. */
  readonly actorIndexes: Uint32Array;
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

  /** Returns a new write ID. `targets` lists the owners that a hinted write is for, or is empty. */
  nextDot(partition: Partition, targets: readonly NodeId[]): Dot {
    const role = this.#roleOf(targets);
    const actorIndex = role.actorIndexes[partition];
    assert(actorIndex !== undefined, "partition is out of range");
    role.actors[actorIndex] ??= {
      actor: this.#newActor(),
      counters: new Array<number>(this.#partitionCount).fill(0),
    };
    const { actor, counters } = role.actors[actorIndex];
    counters[partition]! += 1;
    return { actor, counter: counters[partition]! };
  }

  /**
   * Gives the partition a new writer ID. Call if this node may lack writes made with the old ID.
   */
  renewActor(partition: Partition, targets: readonly NodeId[]): void {
    this.#roleOf(targets).actorIndexes[partition]! += 1;
  }

  /** Switches to new actors for hinted writes to `target`. Call this after deleting such hints. */
  renewFallbackActors(partition: Partition, target: NodeId): void {
    for (const role of this.#fallbackRoles.values()) {
      if (role.targets.includes(target)) role.actorIndexes[partition]! += 1;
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
    return { targets, actorIndexes: new Uint32Array(this.#partitionCount), actors: [] };
  }
}
