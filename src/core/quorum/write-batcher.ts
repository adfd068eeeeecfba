/**
 * Collects the replica writes of one event-loop turn into one `write-batch` message per peer. The
 * peer merges a batch in one store operation and acknowledges it in one message.
 */

import type { NodeId } from "../base/ids.ts";
import { requestBatchBytesMax, writesPerBatchMax } from "../base/limits.ts";
import type { Effect } from "../events.ts";
import type { Message, MessageOf } from "../messages.ts";
import { payloadBytesOf } from "../versions/versions.ts";

type Write = MessageOf<"write">;

/** Limit on the keys and values in a batch. A larger write is sent alone. */
const batchBytesMax = requestBatchBytesMax;

interface Batch {
  readonly to: NodeId;
  readonly writes: Write[];
  bytes: number;
}

/** Read repairs get no acknowledgement and relayed writes get a late one, so neither is batched. */
export function isBatchable(message: Message): message is Write {
  return message.kind === "write" && !message.repair && message.relay.length === 0;
}

export class WriteBatcher {
  readonly #emit: (effect: Effect) => void;
  #batches: Batch[] = [];

  constructor(emit: (effect: Effect) => void) {
    this.#emit = emit;
  }

  add(to: NodeId, write: Write): void {
    if (this.#batches.length === 0) this.#emit({ kind: "schedule-flush" });
    const bytes = payloadBytesOf(write);
    const batch = this.#batches.find((one) => one.to === to);
    if (batch !== undefined && hasRoom(batch, bytes)) {
      batch.writes.push(write);
      batch.bytes += bytes;
      return;
    }
    // Flush all peers when one batch is full, so that replicas of the same keys get equal batches.
    if (batch !== undefined) this.flush();
    this.#batches.push({ to, writes: [write], bytes });
  }

  flush(): void {
    let shared: MessageOf<"write-batch"> | undefined;
    for (const { to, writes } of this.#batches) {
      // Equal batches share one message object, which the codec encodes once.
      if (shared === undefined || !isSameList(shared.writes, writes))
        shared = { kind: "write-batch", writes };
      this.#emit({ kind: "send", to, message: writes.length === 1 ? writes[0]! : shared });
    }
    this.#batches = [];
  }
}

function hasRoom(batch: Batch, bytes: number): boolean {
  return batch.writes.length < writesPerBatchMax && batch.bytes + bytes <= batchBytesMax;
}

function isSameList(a: readonly Write[], b: readonly Write[]): boolean {
  return a.length === b.length && a.every((write, i) => write === b[i]);
}
