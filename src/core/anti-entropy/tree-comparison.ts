/**
 * The initiating side of one exchange. Compares the Merkle roots, then the children, then the
 * leaves, and syncs the keys of the differing leaves (key-sync.ts).
 *
 * In-flight writes make leaves differ briefly. A non-exhaustive exchange therefore compares leaves
 * twice and syncs those that did not change in between.
 */

import type { Hash, Millis, NodeId, Partition } from "../base/ids.ts";
import type { Random } from "../base/random.ts";
import type { TreeMessage } from "../messages.ts";
import { isSameHash } from "../versions/digest.ts";
import type { Entry } from "../versions/versions.ts";
import { ExchangeChannel, type ExchangeChannelDeps } from "./channel.ts";
import { differingIndexes, KeySync } from "./key-sync.ts";
import { fanOut } from "./merkle.ts";

export interface TreeComparisonDeps extends ExchangeChannelDeps {
  /** Syncs every differing leaf without a recheck. Set for all but periodic exchanges. */
  readonly isExhaustive: boolean;
  /** This node is a former owner, so it sends keys and pulls none. */
  readonly isPushOnly: boolean;
  readonly random: Random;
  readonly recheckMs: Millis;
  partitionOf(entry: Entry): Partition;
  /** Called when the differing leaves are known. The exchange then waits for `syncKeys`. */
  onReady(): void;
}

interface DifferingLeaf {
  readonly leaf: number;
  readonly local: Hash;
  readonly remote: Hash;
}

/** A leaf that keeps changing is synced with probability 1 in 4, so hot leaves are repaired too. */
const hotLeafSyncOneIn = 4;

export class TreeComparison {
  readonly #deps: TreeComparisonDeps;
  readonly #channel: ExchangeChannel;
  startedAt: Millis = 0;
  /** Indexes of the root's children that differ. */
  #parents: readonly number[] = [];
  #differingLeaves: readonly number[] = [];

  constructor(deps: TreeComparisonDeps) {
    this.#deps = deps;
    this.#channel = new ExchangeChannel({
      ...deps,
      nextRequestId: () => deps.nextRequestId(),
      share: () => deps.share(),
      onEnd: (end, now) => deps.onEnd(end, now),
    });
  }

  get peer(): NodeId {
    return this.#deps.peer;
  }

  get partition(): Partition {
    return this.#deps.partition;
  }

  get isPushOnly(): boolean {
    return this.#deps.isPushOnly;
  }

  start(now: Millis): void {
    this.startedAt = now;
    this.#readLocalHashes("root", [], ([root], later, round) => {
      if (root === undefined) return;
      this.#channel.requestAny(later, { kind: "tree-open", round, root }, (reply, at) =>
        this.#onRootReply(at, reply),
      );
    });
  }

  receive(now: Millis, message: TreeMessage): void {
    this.#channel.receive(now, message);
  }

  tick(now: Millis): void {
    this.#channel.tick(now);
  }

  syncKeys(now: Millis): void {
    const sync = new KeySync({
      channel: this.#channel,
      leaves: this.#differingLeaves,
      isPushOnly: this.#deps.isPushOnly,
      partitionOf: (entry) => this.#deps.partitionOf(entry),
      onDone: (later, counts) => this.#channel.end(later, { kind: "repaired", ...counts }),
    });
    sync.start(now);
  }

  /** Cancels the exchange without counting a timeout against the peer. */
  stop(now: Millis): void {
    this.#channel.fail(now, "refused");
  }

  #onRootReply(now: Millis, reply: TreeMessage): void {
    if (reply.kind === "tree-close") this.#channel.end(now, { kind: "equal" });
    else if (reply.kind !== "tree-nodes" || reply.hashes.length !== fanOut) {
      this.#channel.fail(now, "refused");
    } else {
      this.#readLocalHashes("children", [], (local, later) => {
        this.#parents = differingIndexes(local, reply.hashes);
        this.#compareLeaves(later, (differing, at) => this.#onLeavesCompared(at, differing));
      });
    }
  }

  #compareLeaves(
    now: Millis,
    done: (differing: readonly DifferingLeaf[], now: Millis) => void,
  ): void {
    const parents = this.#parents;
    if (parents.length === 0) {
      done([], now);
      return;
    }
    const request = { kind: "tree-nodes", level: 1, parents, hashes: [] } as const;
    this.#channel.request(now, request, "tree-nodes", ({ hashes }, later) => {
      if (hashes.length !== parents.length * fanOut) {
        this.#channel.fail(later, "refused");
        return;
      }
      this.#readLocalHashes("leaves", parents, (local, at) => {
        const differing = differingIndexes(local, hashes).map((index) => ({
          leaf: parents[Math.floor(index / fanOut)]! * fanOut + (index % fanOut),
          local: local[index]!,
          remote: hashes[index]!,
        }));
        done(differing, at);
      });
    });
  }

  #onLeavesCompared(now: Millis, differing: readonly DifferingLeaf[]): void {
    if (differing.length === 0) this.#channel.end(now, { kind: "equal" });
    else if (this.#deps.isExhaustive) this.#queueKeySync(differing);
    else {
      const before = new Map(differing.map((each) => [each.leaf, each]));
      this.#parents = [...new Set(differing.map(({ leaf }) => Math.floor(leaf / fanOut)))];
      this.#channel.sleep(now, this.#deps.recheckMs, (later) =>
        this.#compareLeaves(later, (again, at) => this.#onLeavesRechecked(at, before, again)),
      );
    }
  }

  #onLeavesRechecked(
    now: Millis,
    before: ReadonlyMap<number, DifferingLeaf>,
    differing: readonly DifferingLeaf[],
  ): void {
    const toSync = differing.filter(({ leaf, local, remote }) => {
      const first = before.get(leaf);
      if (first === undefined) return false;
      const isUnchanged = isSameHash(first.local, local) && isSameHash(first.remote, remote);
      return isUnchanged || this.#deps.random.below(hotLeafSyncOneIn) === 0;
    });
    if (differing.length === 0) this.#channel.end(now, { kind: "equal" });
    else if (toSync.length > 0) this.#queueKeySync(toSync);
    else this.#channel.end(now, { kind: "repaired", sent: 0, received: 0 });
  }

  #queueKeySync(differing: readonly DifferingLeaf[]): void {
    this.#differingLeaves = differing.map(({ leaf }) => leaf);
    this.#deps.onReady();
  }

  #readLocalHashes(
    level: "root" | "children" | "leaves",
    parents: readonly number[],
    done: (hashes: readonly Hash[], now: Millis, round: number) => void,
  ): void {
    const work = { kind: "tree", partition: this.partition, level, parents } as const;
    this.#channel.store(work, "tree", ({ ready, hashes, round }, now) => {
      if (ready) done(hashes, now, round);
      else this.#channel.fail(now, "busy");
    });
  }
}
