/** Limits the memory of waiting calls. All clients of a process share the limit, as they share the heap. */
import { ListMemory } from "../../../native-free-engine/base/list-memory.ts";
import { oldGenerationBytes } from "../../../native-free-engine/base/old-generation.ts";
import { ClusterError } from "../../errors.ts";

/** The memory of a waiting call, besides its keys and values. */
export const callOverheadBytes = 1 << 10;
/** A batch also keeps the input and the result of each key. */
export const batchKeyOverheadBytes = 2 * callOverheadBytes;
const heapFraction = 1 / 3;
/** Each lane may always hold this much, so that a burst does not lock out the other callers. */
const reservedBytes = 1 << 20;

let totalBytes = 0;
let totalBytesMax: number | undefined;

/** Returns the limit of one batch, which waits as a whole. The codes are those of a transaction. */
export function newBatchMemory(): ListMemory {
  return new ListMemory(
    (message, cause) =>
      new ClusterError(cause === "items" ? "INVALID_ARGUMENT" : "VALUE_TOO_LARGE", message),
  );
}

/** The waiting calls of one lane. */
export class QueueMemory {
  #bytes = 0;

  /** Returns the message of a refusal if no further call may wait. */
  check(): string | undefined {
    if (this.#bytes < reservedBytes) return undefined;
    totalBytesMax ??= heapFraction * oldGenerationBytes();
    if (totalBytes < totalBytesMax) return undefined;
    const problem = `waiting calls fill their limit of ${Math.round(totalBytesMax / 2 ** 20)} MiB, a third of the heap's old generation`;
    return `${problem}; await some calls before starting more, or raise --max-old-space-size`;
  }

  add(bytes: number): void {
    this.#bytes += bytes;
    totalBytes += bytes;
  }
}
