/**
 * Answers a peer's anti-entropy requests. Each request is self-contained, so a lost or duplicate
 * message or a restart costs only a retry.
 */

import { unreachable } from "../../../native-free-engine/base/assert.ts";
import type { Millis, NodeId } from "../base/ids.ts";
import { pageBytesTarget } from "../base/limits.ts";
import type { StoreOutcome, StoreWork } from "../events.ts";
import type { PartitionRound, TreeMessage } from "../messages.ts";
import type { NodeContext } from "../node-context.ts";
import { isSameHash } from "../versions/digest.ts";
import { fanOut, leavesPerTree } from "./merkle.ts";

/** Limit on concurrent store operations. Further requests get `busy`. */
const inFlightMax = 64;
/** Limit on tokens per pull request, well above the batch size of `KeySync`. */
const tokensMax = 1 << 12;

export interface ResponderDeps extends NodeContext {
  /** Called when the peer is in a different tombstone GC round. An exchange needs equal rounds. */
  onRoundMismatch(now: Millis, peer: NodeId, theirs: PartitionRound): void;
}

type CloseMessage = TreeMessage & { readonly kind: "tree-close" };
type ReplyBuilder = (outcome: StoreOutcome) => TreeMessage | CloseMessage["outcome"];

export class Responder {
  readonly #deps: ResponderDeps;
  #inFlight = 0;

  constructor(deps: ResponderDeps) {
    this.#deps = deps;
  }

  receive(from: NodeId, message: TreeMessage): void {
    const { partition } = message;
    const ring = this.#deps.ring();
    const isHeld = partition < ring.partitions && ring.replicas(partition).includes(ring.self);
    if (!isHeld) this.#close(from, message, "refused");
    else if (this.#inFlight >= inFlightMax) this.#close(from, message, "busy");
    else this.#answer(from, message);
  }

  #answer(from: NodeId, message: TreeMessage): void {
    const { partition } = message;
    switch (message.kind) {
      case "tree-open":
        this.#compareRoots(from, message);
        return;
      case "tree-nodes":
        this.#sendHashes(from, message, message.level === 0 ? [] : message.parents);
        return;
      case "tree-leaves": {
        const { leaves } = message;
        const isValid = leaves.length <= leavesPerTree && leaves.every((at) => at < leavesPerTree);
        if (!isValid) this.#close(from, message, "refused");
        else {
          this.#replyFromStore(from, message, { kind: "leaf", partition, leaves }, (outcome) =>
            outcome.kind === "leaf" ? { ...message, digests: outcome.digests } : "busy",
          );
        }
        return;
      }
      case "tree-pull": {
        const { exchange, tokens } = message;
        if (tokens.length > tokensMax) {
          this.#close(from, message, "refused");
          return;
        }
        const work = { kind: "by-token", partition, tokens, bytes: pageBytesTarget } as const;
        this.#replyFromStore(from, message, work, (outcome) => {
          if (outcome.kind !== "entries") return "busy";
          const { entries, round } = outcome;
          return { kind: "tree-push", exchange, partition, entries, round };
        });
        return;
      }
      case "tree-push":
        this.#merge(from, message);
        return;
      case "tree-close":
        // A stale reply to an exchange that has ended.
        return;
      default:
        unreachable(message);
    }
  }

  #compareRoots(from: NodeId, message: TreeMessage & { readonly kind: "tree-open" }): void {
    const { partition, exchange, root, round } = message;
    const work = { kind: "tree", partition, level: "root", parents: [] } as const;
    this.#inFlight += 1;
    this.#deps.out.store(work, (outcome, now) => {
      this.#inFlight -= 1;
      const localRoot = outcome.kind === "tree" && outcome.ready ? outcome.hashes[0] : undefined;
      const isRoundMismatch = outcome.kind === "tree" && outcome.round !== round;
      if (isRoundMismatch) this.#deps.onRoundMismatch(now, from, { partition, round });
      if (localRoot === undefined || isRoundMismatch) this.#close(from, message, "busy");
      else if (isSameHash(localRoot, root)) this.#close(from, message, "equal");
      else {
        const header = { kind: "tree-nodes", exchange, partition, level: 0 } as const;
        this.#sendHashes(from, { ...header, parents: [], hashes: [] }, []);
      }
    });
  }

  /** Replies with the root's children for level 0, otherwise with the leaves under `parents`. */
  #sendHashes(
    from: NodeId,
    message: TreeMessage & { readonly kind: "tree-nodes" },
    parents: readonly number[],
  ): void {
    const { partition, level } = message;
    if (parents.length > fanOut || !parents.every((parent) => parent < fanOut)) {
      this.#close(from, message, "refused");
      return;
    }
    const levelName = level === 0 ? "children" : "leaves";
    const work = { kind: "tree", partition, level: levelName, parents } as const;
    this.#replyFromStore(from, message, work, (outcome) =>
      outcome.kind === "tree" && outcome.ready ? { ...message, hashes: outcome.hashes } : "busy",
    );
  }

  /** Replies `repaired` once the entries are durable. */
  #merge(from: NodeId, message: TreeMessage & { readonly kind: "tree-push" }): void {
    const { partition, entries, round } = message;
    const ring = this.#deps.ring();
    if (!entries.every(({ key }) => ring.partitionOf(key) === partition)) {
      this.#close(from, message, "refused");
      return;
    }
    this.#replyFromStore(from, message, { kind: "merge", entries, round }, (outcome) =>
      outcome.kind === "merged" ? "repaired" : "busy",
    );
  }

  #replyFromStore(
    from: NodeId,
    message: TreeMessage,
    work: StoreWork,
    buildReply: ReplyBuilder,
  ): void {
    this.#inFlight += 1;
    this.#deps.out.store(work, (outcome) => {
      this.#inFlight -= 1;
      const answer = buildReply(outcome);
      if (typeof answer === "string") this.#close(from, message, answer);
      else this.#deps.out.send(from, answer);
    });
  }

  #close(to: NodeId, { exchange, partition }: TreeMessage, outcome: CloseMessage["outcome"]): void {
    this.#deps.out.send(to, { kind: "tree-close", exchange, partition, outcome });
  }
}
