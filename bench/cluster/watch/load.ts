/** Sends numbered writes, and records when each was sent and acknowledged. */
import { openLoop } from "../load-generator.ts";
import { loop } from "../redis/throughput.ts";
import { monotonicMs } from "./consumer.ts";
import { callers, type TopicWriter } from "./deployment.ts";

/** Writes per second, or as many as 64 callers achieve. */
export type WriteRate = number | "full";

export class WriteLoad {
  /** The times of `monotonicMs`, by the index of the write. */
  readonly sentAt: number[] = [];
  readonly ackedAt: number[] = [];
  readonly #writer: TopicWriter;

  constructor(writer: TopicWriter) {
    this.#writer = writer;
  }

  get count(): number {
    return this.sentAt.length;
  }

  /** Resolves once every write is acknowledged. Rejects if one fails. */
  async run(rate: WriteRate, seconds: number): Promise<void> {
    const operate = (): Promise<void> => this.writeNext();
    if (rate === "full") {
      await loop(callers, seconds, operate);
      return;
    }
    const { failures, errorMessages } = await openLoop({
      rate,
      shouldContinue: (elapsedMs) => elapsedMs < 1000 * seconds,
      operate,
      onResult: () => undefined,
    });
    if (failures > 0) throw new Error(errorMessages.join("; "));
  }

  async writeNext(): Promise<void> {
    const index = this.sentAt.push(monotonicMs()) - 1;
    await this.#writer.write(index);
    this.ackedAt[index] = monotonicMs();
  }
}

/** Returns the sides in the order of their turns. Each runs first in every other round. */
export function turnsOf<T>(sides: readonly T[], rounds: number): T[] {
  return Array.from({ length: rounds }, (_, round) =>
    round % 2 === 0 ? sides : sides.toReversed(),
  ).flat();
}
