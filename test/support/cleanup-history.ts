/** Records client writes in the tombstone GC model and checks the final state against them. */

import type { NodeId } from "../../src/core/base/ids.ts";
import type { Versions } from "../../src/core/versions/versions.ts";
import {
  type CausalContext,
  coversDot,
  type Dot,
  siblingAt,
} from "../../src/core/versions/versions.ts";

export interface Operation {
  readonly key: string;
  readonly dot: Dot;
  /** False for a delete or a value that expires during the run. */
  readonly isLasting: boolean;
  readonly context: CausalContext;
  /** Number of replica acks required to acknowledge the write. */
  readonly need: number;
  readonly acks: Set<NodeId>;
  isAcked: boolean;
}

export interface Wrongs {
  /** Acknowledged writes that are missing although no write superseded them. */
  readonly lost: number;
  /** Values that are present although an acknowledged write superseded them. */
  readonly resurrected: number;
}

export class History {
  readonly operations: Operation[] = [];

  get acked(): number {
    return this.operations.filter(({ isAcked }) => isAcked).length;
  }

  begin(about: Omit<Operation, "acks" | "isAcked">): Operation {
    const operation = { ...about, acks: new Set<NodeId>(), isAcked: false };
    this.operations.push(operation);
    return operation;
  }

  /** Records one replica ack. During a move, the pending owners must also reach the quorum. */
  acknowledge(operation: Operation, from: NodeId, future: readonly NodeId[] | undefined): void {
    const { acks, need } = operation;
    acks.add(from);
    const inFuture = future === undefined ? need : future.filter((id) => acks.has(id)).length;
    if (acks.size >= need && inFuture >= need) operation.isAcked = true;
  }

  judge(key: string, final: Versions): Wrongs {
    let [lost, resurrected] = [0, 0];
    const operations = this.operations.filter((operation) => operation.key === key);
    for (const operation of operations) {
      const isThere = siblingAt(final, operation.dot) !== undefined;
      const over = operations.filter(
        (other) => other !== operation && coversDot(other.context, operation.dot),
      );
      if (operation.isLasting && operation.isAcked && !isThere && over.length === 0) lost += 1;
      if (isThere && over.some(({ isAcked }) => isAcked)) resurrected += 1;
    }
    return { lost, resurrected };
  }
}
