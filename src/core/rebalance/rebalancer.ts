/**
 * Connects the state machines that react to a ring change: transfers, completeness queries, move
 * completion and cleanup of former replicas.
 */

import type { Millis, NodeId } from "../base/ids.ts";
import type { Message, TransferMessage } from "../messages.ts";
import type { NodeContext, Propose, RebuildView } from "../node-context.ts";
import { Departed, type DepartedParts, departedDefaults } from "./former-owner-cleanup.ts";
import { Moves, type MovesParts } from "./moves.ts";
import { Filled } from "./peer-completeness.ts";
import { Transfers, transferDefaults } from "./transfers.ts";

export interface RelocationParts extends NodeContext {
  readonly standing: RebuildView;
  readonly propose: Propose;
  readonly give: DepartedParts["give"];
  /** True if this node stores no hints. */
  keepsNone(): boolean;
}

const kinds: ReadonlySet<Message["kind"]> = new Set([
  ...(["transfer-ask", "transfer-chunk", "transfer-close", "filled-ask", "filled"] as const),
]);

export function isTransfer(message: Message): message is TransferMessage {
  return kinds.has(message.kind);
}

export class Relocation {
  readonly transfers: Transfers;
  readonly filled: Filled;
  readonly departed: Departed;
  readonly #moves: Moves;
  /** The view for anti-entropy. It lists only rebuilds that have finished streaming. */
  readonly filling: RebuildView;

  constructor({ propose, give, keepsNone, standing, ...context }: RelocationParts) {
    this.transfers = new Transfers({ standing, tuning: transferDefaults, ...context });
    this.filled = new Filled({
      standing,
      isGiven: (partition) => keepsNone() && this.departed.isGiven(partition),
      ...context,
    });
    const asking: Pick<MovesParts, "isFilled" | "askFilled"> = {
      isFilled: (now, node, partition) => this.filled.isFilled(now, node, partition),
      askFilled: (node, partitions) => this.filled.ask(node, partitions),
    };
    this.departed = new Departed({ give, tuning: departedDefaults, ...context, ...asking });
    this.#moves = new Moves({ propose, ...context, ...asking });
    this.filling = {
      of: (partition) => standing.of(partition),
      pendingRebuilds: () => this.transfers.streamed(),
      recordExchange: (partition, peer, begunAt) =>
        standing.recordExchange(partition, peer, begunAt),
    };
  }

  receive(now: Millis, from: NodeId, message: TransferMessage): void {
    if (message.kind === "filled-ask" || message.kind === "filled") {
      this.filled.receive(now, from, message);
    } else this.transfers.receive(now, from, message);
  }

  tick(now: Millis): void {
    this.#moves.tick(now);
    this.transfers.tick(now);
    this.departed.tick(now);
  }
}
