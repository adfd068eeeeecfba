/**
 * All that a change of the ring sets in motion at one node: what is to come streams in, what it
 * holds no longer is given away and dropped, who holds what is asked and answered, and moves end.
 */

import type { Millis, NodeId, Partition } from "../base/ids.ts";
import type { Random } from "../base/random.ts";
import type { Out } from "../events.ts";
import type { Message, TransferMessage } from "../messages.ts";
import type { FillingView, LivenessView } from "../node-context.ts";
import type { RingView } from "../ring/ring.ts";
import { Departed, type DepartedParts, departedDefaults } from "./former-owner-cleanup.ts";
import { Moves, type MovesParts, movesDefaults } from "./moves.ts";
import { Filled } from "./peer-completeness.ts";
import { type TransferReport, Transfers, transferDefaults } from "./transfers.ts";

export interface RelocationParts {
  readonly self: NodeId;
  readonly out: Out;
  readonly random: Random;
  readonly liveness: LivenessView;
  readonly standing: FillingView;
  readonly propose: MovesParts["propose"];
  readonly give: DepartedParts["give"];
  ring(): RingView;
  share(): number;
  /** This node keeps hints for nobody. */
  keepsNone(): boolean;
}

const kinds: ReadonlySet<Message["kind"]> = new Set([
  ...(["transfer-ask", "transfer-chunk", "transfer-close", "filled-ask", "filled"] as const),
]);

export function isTransfer(message: Message): message is TransferMessage {
  return kinds.has(message.kind);
}

export class Relocation {
  readonly #transfers: Transfers;
  readonly #filled: Filled;
  readonly #departed: Departed;
  readonly #moves: Moves;
  /** What comparing is to fill: partitions whose stream is over. */
  readonly filling: FillingView;

  constructor({ propose, give, keepsNone, standing, ...common }: RelocationParts) {
    this.#transfers = new Transfers({ standing, tuning: transferDefaults, ...common });
    this.#filled = new Filled({
      standing,
      isGiven: (partition) => keepsNone() && this.isGiven(partition),
      ...common,
    });
    const asking: Pick<MovesParts, "isFilled" | "askFilled"> = {
      isFilled: (now, node, partition) => this.isFilled(now, node, partition),
      askFilled: (node, partitions) => this.askFilled(node, partitions),
    };
    this.#departed = new Departed({ give, tuning: departedDefaults, ...common, ...asking });
    this.#moves = new Moves({ propose, tuning: movesDefaults, ...common, ...asking });
    this.filling = {
      of: (partition) => standing.of(partition),
      fillings: () => this.#transfers.streamed(),
      visited: (partition, peer, begunAt) => standing.visited(partition, peer, begunAt),
    };
  }

  receive(now: Millis, from: NodeId, message: TransferMessage): void {
    if (message.kind === "filled-ask" || message.kind === "filled") {
      this.#filled.receive(now, from, message);
    } else this.#transfers.receive(now, from, message);
  }

  tick(now: Millis): void {
    this.#moves.tick(now);
    this.#transfers.tick(now);
    this.#departed.tick(now);
  }

  /** The node has said so not long ago: `askFilled` asks it. */
  isFilled(now: Millis, node: NodeId, partition: Partition): boolean {
    return this.#filled.isFilled(now, node, partition);
  }

  askFilled(node: NodeId, partitions: readonly Partition[]): void {
    this.#filled.ask(node, partitions);
  }

  /** Nothing that this node has of the partition, which it does not hold, is lost with it. */
  isGiven(partition: Partition): boolean {
    return this.#departed.isGiven(partition);
  }

  report(): readonly TransferReport[] {
    return this.#transfers.report();
  }
}
