/**
 * Observes messages and store results to check the invariants that hold under any fault: a dot
 * identifies one write, and an epoch has one ring state. Also feeds `DurabilityChecker` and
 * `ReplyChecker`.
 */

import type { NodeId, Partition } from "../../src/core/base/ids.ts";
import { type Key, partitionOf, toMapKey } from "../../src/core/base/key.ts";
import type { Command, Result } from "../../src/core/commands.ts";
import type { Notice, StoreOutcome, StoreWork } from "../../src/core/events.ts";
import type { Message } from "../../src/core/messages.ts";
import type { RingState } from "../../src/core/ring/ring-state.ts";
import type { Versions } from "../../src/core/versions/versions.ts";
import { Answers } from "./answers.ts";
import { Durability } from "./durability.ts";

export interface WatchParts {
  readonly partitions: number;
  isFar(from: NodeId, to: NodeId): boolean;
}

export class Watch {
  readonly durability: Durability;
  readonly answers: Answers;
  readonly #wrongs: string[] = [];
  readonly counts = new Map<Message["kind"], number>();
  readonly farCounts = new Map<Message["kind"], number>();
  /** Entries sent in replication batches. An entry counts each time it is sent. */
  entries = 0;
  /** Entries sent between data centres, in any kind of message. */
  farEntries = 0;
  /** The key and value that each dot identifies. */
  readonly #dots = new Map<string, string>();
  readonly #seen = new WeakSet<object>();
  readonly #epochs = new Map<string, string>();
  /** The partitions that each node last reported as rebuilding. */
  readonly #filling = new Map<NodeId, Set<Partition>>();
  /** The current ring of each node. */
  readonly #rings = new Map<NodeId, RingState>();
  readonly #parts: WatchParts;

  constructor(parts: WatchParts) {
    this.#parts = parts;
    this.durability = new Durability(parts.partitions, (partition) => {
      const rows = [...this.#rings.values()].map(({ owners }) => owners[partition]?.length ?? 0);
      return rows.length === 0 ? Number.POSITIVE_INFINITY : Math.max(...rows);
    });
    this.answers = new Answers(this.durability, parts.isFar);
  }

  get wrongs(): readonly string[] {
    const { answers, durability } = this;
    const told = [...this.#wrongs, ...durability.wrongs, ...answers.wrongs];
    return [...told, ...answers.liesAboutRefusals];
  }

  /**
   * Records a client request. Returns a callback that checks the reply and passes it to `onReply`.
   */
  asked(node: NodeId, command: Command, tell: (result: Result) => void): (result: Result) => void {
    const judge = this.answers.asked(node, command);
    return (result) => {
      judge(result);
      tell(result);
    };
  }

  /** Call this when a disk is lost, rolled back or damaged. */
  lost(node: NodeId): void {
    this.durability.destroyed(node);
    this.answers.checksStrictReads = false;
  }

  stored(node: NodeId, work: StoreWork, outcome: StoreOutcome): void {
    if (work.kind === "write" && outcome.kind === "written") {
      this.#look(work.key, outcome.versions, `node ${node} writes`);
    }
    this.answers.stored(node, work, outcome);
    this.durability.stored(node, work, outcome);
    if (work.kind !== "drop-partition" || outcome.kind !== "durable") return;
    // The node keeps the data if the partition was assigned to it again during the drop.
    const { owners = [], moves = [] } = this.#rings.get(node) ?? {};
    const isBack = moves.some(({ partition, to }) => {
      return partition === work.partition && to.includes(node);
    });
    if (isBack || owners[work.partition]?.includes(node) === true) return;
    this.durability.removed(node, work.partition);
  }

  sent(from: NodeId, to: NodeId, message: Message): void {
    count(this.counts, message.kind);
    if (this.#parts.isFar(from, to)) {
      count(this.farCounts, message.kind);
      this.farEntries += entriesIn(message);
    }
    if (message.kind === "write") this.#look(message.key, message.versions, `node ${from} sends`);
    if (!("entries" in message) || message.kind === "list-reply") return;
    this.entries += message.entries.length;
    for (const { key, versions } of message.entries) {
      this.#look(key, versions, `node ${from} sends`);
    }
  }

  noticed(node: NodeId, notice: Notice): void {
    if (notice.kind !== "standing") return;
    const filling = this.#filling.get(node) ?? new Set();
    if (notice.standing === "rebuilding") filling.add(notice.partition);
    else filling.delete(notice.partition);
    this.#filling.set(node, filling);
  }

  ended(node: NodeId): void {
    this.#filling.delete(node);
    this.answers.ended(node);
  }

  /** Whether none of the nodes is rebuilding a replica. */
  areFilled(nodes: readonly NodeId[]): boolean {
    return nodes.every((node) => this.fillingOf(node).length === 0);
  }

  fillingOf(node: NodeId): readonly Partition[] {
    return [...(this.#filling.get(node) ?? [])];
  }

  installed(node: NodeId, state: RingState): void {
    // A node sends no state notice for a partition that it no longer holds.
    const isHeld = (partition: Partition): boolean =>
      state.owners[partition]?.includes(node) === true ||
      state.moves.some((move) => move.partition === partition && move.to.includes(node));
    this.#filling.set(node, new Set(this.fillingOf(node).filter(isHeld)));
    this.#rings.set(node, state);
    const name = `${state.generation}/${state.epoch}`;
    const text = JSON.stringify(state);
    const known = this.#epochs.get(name);
    this.#epochs.set(name, known ?? text);
    if (known === undefined && hasSmallDataCentre(state)) this.answers.checksStrictReads = false;
    if (known !== undefined && known !== text) {
      this.#wrongs.push(
        `epoch ${name} has a conflicting state at node ${node}: ${known} and ${text}`,
      );
    }
  }

  #look(key: Key, { siblings }: Versions, who: string): void {
    for (const sibling of siblings) {
      // The same sibling object is sent to several nodes. Check it once.
      if (this.#seen.has(sibling)) continue;
      this.#seen.add(sibling);
      const { dot, value, time } = sibling;
      // Counters run per actor and partition.
      const partition = partitionOf(key, this.#parts.partitions);
      const name = `${partition}/${dot.actor}/${dot.counter}`;
      const text = `${toMapKey(key)}=${Buffer.from(value).toString()} at ${time}`;
      const known = this.#dots.get(name);
      if (known === undefined) this.#dots.set(name, text);
      else if (known !== text) {
        this.#wrongs.push(`${who} dot ${name} for ${text}, already used for ${known}`);
      }
    }
  }
}

/** Whether some data centre has fewer than n owners of a partition. */
function hasSmallDataCentre({ members, owners, n }: RingState): boolean {
  const dcs = new Set(members.map(({ dc }) => dc));
  return owners.some((row) => row.length < n * dcs.size);
}

function count<T>(counts: Map<T, number>, item: T): void {
  counts.set(item, (counts.get(item) ?? 0) + 1);
}

function entriesIn(message: Message): number {
  if (message.kind === "write") return 1;
  return "entries" in message ? message.entries.length : 0;
}
