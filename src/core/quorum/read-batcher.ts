/**
 * Collects the replica reads of one event-loop turn into one `read-batch` message per node,
 * including this one. The replica serves a batch with one store operation.
 */

import type { NodeId } from "../base/ids.ts";
import { readsPerBatchMax } from "../base/limits.ts";
import type { Effect } from "../events.ts";
import type { MessageOf } from "../messages.ts";

type Read = MessageOf<"read">;

export class ReadBatcher {
  readonly #emit: (effect: Effect) => void;
  #batches: { readonly to: NodeId; readonly reads: Read[] }[] = [];

  constructor(emit: (effect: Effect) => void) {
    this.#emit = emit;
  }

  add(to: NodeId, read: Read): void {
    if (read.wantsWatermark) {
      this.#emit({ kind: "send", to, message: read });
      return;
    }
    if (this.#batches.length === 0) this.#emit({ kind: "schedule-flush" });
    const batch = this.#batches.find((one) => one.to === to && one.reads.length < readsPerBatchMax);
    if (batch === undefined) this.#batches.push({ to, reads: [read] });
    else batch.reads.push(read);
  }

  flush(): void {
    for (const { to, reads } of this.#batches) {
      const message = reads.length === 1 ? reads[0]! : ({ kind: "read-batch", reads } as const);
      this.#emit({ kind: "send", to, message });
    }
    this.#batches = [];
  }
}
