/** Sends numbered writes, and records when each was acknowledged. */
import { checkedLoop, checkLoad, openLoop } from "../load-generator.ts";
import type { Writer } from "./stores.ts";
import { monotonicMs } from "./subscription.ts";

/** Writes per second, or as many as `fullRateCallers` achieve. */
export type WriteRate = number | "full";

const fullRateCallers = 64;

export class WriteLoad {
  /** The number of writes sent so far. */
  count = 0;
  /** The times of `monotonicMs`, by the index of the write. */
  readonly repliedAt: number[] = [];
  readonly #writer: Writer;

  constructor(writer: Writer) {
    this.#writer = writer;
  }

  /** Returns the seconds until every write was acknowledged. Rejects if one fails. */
  async run(rate: WriteRate, seconds: number): Promise<number> {
    const operate = async (): Promise<void> => {
      const index = this.count++;
      await this.#writer.write(index);
      this.repliedAt[index] = monotonicMs();
    };
    const shouldContinue = (elapsedMs: number): boolean => elapsedMs < 1000 * seconds;
    const result =
      rate === "full"
        ? await checkedLoop({ callers: fullRateCallers, seconds, operate })
        : checkLoad(await openLoop({ rate, shouldContinue, operate }));
    return result.seconds;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#writer.close();
  }
}
