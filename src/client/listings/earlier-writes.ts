/** A listing shows the writes that its client called before it, even if they were not awaited. */
import type { ClientDeps } from "../client-deps.ts";
import { NameRange } from "../convert/key-names.ts";
import { checkOutsideTransaction } from "../queue/function-context.ts";
import type { QueuedCall } from "../queue/queued-call.ts";
import { mayAppendTo } from "./append-order.ts";
import type { ScanSpec } from "./scan-pages.ts";

/** False if `waitForEarlierWrites` would have nothing to wait for, whatever the range. */
export function hasEarlierWrites({ queue, executor }: ClientDeps): boolean {
  return queue.hasWrites || executor?.waits.hasWrites === true;
}

export function waitForEarlierWrites(
  { queue, clears, executor }: ClientDeps,
  scan: ScanSpec,
  bucket: string,
  call?: QueuedCall,
): Promise<void> {
  // A listing starts when it is first read, which may be inside a function that did not create it.
  checkOutsideTransaction(queue, bucket, "scan");
  // Most listings have no pending write to compare with the range, and so save its conversion to names.
  let range: NameRange | undefined;
  const rangeOfNames = (): NameRange => (range ??= new NameRange(bucket, scan.range));
  const names = new Set<string>();
  for (const clear of clears) if (clear.range.overlaps(rangeOfNames())) names.add(clear.name);
  const matches = (name: string): boolean =>
    rangeOfNames().has(name) || names.has(name) || mayAppendTo(rangeOfNames(), name);
  const queued = queue.waitForWrites(matches, scan, call);
  // A write leaves the queue when the executor applies it, but a listing shows it only once it is durable.
  return executor ? queued.then(() => executor.waits.waitForWrites(call ?? scan)) : queued;
}
