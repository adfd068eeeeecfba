/** Tracks the partitions and data centres in which strict quorums may no longer overlap. */
import type { NodeId, Partition } from "../../../src/core/base/ids.ts";
import { type Key, partitionOf, toMapKey } from "../../../src/core/base/key.ts";
import type { RingState } from "../../../src/core/ring/ring-state.ts";
import type { Exemptions } from "../model/exemptions.ts";

export class StrictQuorums {
  /** Whether a power failure may lose acknowledged writes on any node. */
  mayLoseUnsyncedWrites = false;
  readonly #partitions: number;
  readonly #exemptions: Exemptions;
  readonly #dcs = new Map<NodeId, string>();
  /** The nodes that have been an owner or a pending owner of each partition. */
  readonly #holders = new Map<Partition, Set<NodeId>>();
  readonly #lostDisks = new Set<NodeId>();
  /** Each "partition dc" that has had fewer than n owners. */
  readonly #small = new Set<string>();
  /** The nodes that have received a client's request for each key. */
  readonly #entryNodes = new Map<string, Set<NodeId>>();

  constructor(partitions: number, exemptions: Exemptions) {
    this.#partitions = partitions;
    this.#exemptions = exemptions;
  }

  get overlapEverywhere(): boolean {
    return !this.mayLoseUnsyncedWrites && this.#lostDisks.size + this.#small.size === 0;
  }

  onRing({ members, owners, moves, n }: RingState): void {
    for (const { id, dc } of members) this.#dcs.set(id, dc);
    const dcs = new Set(this.#dcs.values());
    for (const [partition, row] of owners.entries()) {
      const pending = moves.find((move) => move.partition === partition)?.to ?? [];
      this.#holders.set(
        partition,
        new Set([...(this.#holders.get(partition) ?? []), ...row, ...pending]),
      );
      for (const dc of dcs)
        if (row.filter((id) => this.#dcs.get(id) === dc).length < n)
          this.#small.add(`${partition} ${dc}`);
    }
  }

  onDiskLost(node: NodeId): void {
    this.#lostDisks.add(node);
  }

  onRequest(node: NodeId, key: Key): void {
    const name = toMapKey(key);
    this.#entryNodes.set(name, (this.#entryNodes.get(name) ?? new Set<NodeId>()).add(node));
  }

  /** Whether the key's strict quorums overlap in the data centre of `node`. */
  overlapAt(node: NodeId, key: Key): boolean {
    const partition = partitionOf(key, this.#partitions);
    const dc = this.#dcs.get(node);
    const heldCopy = (id: NodeId): boolean =>
      this.#dcs.get(id) === dc && (this.#holders.get(partition)?.has(id) ?? true);
    const mayLackCopy = this.mayLoseUnsyncedWrites || [...this.#lostDisks].some(heldCopy);
    return (
      !this.#exemptions.applies("strict-lost-copy", mayLackCopy) &&
      !this.#exemptions.applies("strict-small-dc", this.#small.has(`${partition} ${dc}`))
    );
  }

  /** Whether the strict quorums of all requests for the key have overlapped so far. */
  haveOverlapped(key: Key): boolean {
    const nodes = [...(this.#entryNodes.get(toMapKey(key)) ?? [])];
    const dcs = new Set(nodes.map((id) => this.#dcs.get(id)));
    return (
      !this.#exemptions.applies("strict-several-dcs", dcs.size > 1) &&
      nodes.every((id) => this.overlapAt(id, key))
    );
  }
}
