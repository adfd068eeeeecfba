/**
 * Tracks the writes of one process that skip their sync, as a sole member's locks do. Another node must
 * get no record until they are durable, because that record may depend on them.
 */
import type { Engine, WriteOptions } from "../../../native-free-engine/index.ts";
import type { Message } from "../../../src/core/messages.ts";

export class SkippedSyncs {
  #skippedCount = 0;
  #durableCount = 0;

  constructor(engine: Engine) {
    const [put, batch] = [engine.put.bind(engine), engine.batch.bind(engine)];
    engine.put = (key, value, options) => this.#track(put(key, value, options), options);
    engine.batch = (operations, options) => this.#track(batch(operations, options), options);
  }

  /** True if the message has a record, and a power cut could still lose an earlier write. */
  isUnsafeToSend(message: Message): boolean {
    if (this.#durableCount === this.#skippedCount) return false;
    if (message.kind === "ballot-requests")
      return message.requests.some(({ kind }) => kind === "write");
    if (message.kind === "ballot-replies") return message.replies.some((one) => one.versions);
    return "entries" in message;
  }

  #track(write: Promise<void>, options: WriteOptions | undefined): Promise<void> {
    const count = this.#skippedCount;
    if (options?.sync === false) this.#skippedCount += 1;
    else if (options?.sync && this.#durableCount < count)
      write.then(
        () => {
          this.#durableCount = Math.max(this.#durableCount, count);
        },
        () => {},
      );
    return write;
  }
}
