/**
 * Counts one page of a key range from the replicas' summaries (page-count.ts). If they differ, or a key is
 * locked, the page is requested again with its entries.
 */

import type { Millis } from "../base/ids.ts";
import { isSameKey } from "../base/key.ts";
import type { CommandOf } from "../commands.ts";
import type { MessageOf } from "../messages.ts";
import { type RequestDeps, requestDefaultsOf } from "../requests/pending-request.ts";
import { isSameSet } from "../ring/check-ring.ts";
import { consistentBucketsOf } from "../ring/consistent-buckets.ts";
import { countedPages, supports } from "../ring/features.ts";
import { isSameCount } from "./page-count.ts";
import type { PageQuery } from "./pending-page.ts";
import { PendingRange } from "./range.ts";

export function mayCountAtReplicas(deps: RequestDeps, command: CommandOf<"range">): boolean {
  const { countOnly, keysOnly, snapshot, watchDc } = command;
  if (!countOnly || !keysOnly || snapshot !== undefined || watchDc !== undefined) return false;
  const { state } = deps.ring();
  // Summaries can be equal only if the replicas own the same partitions.
  const [owners = []] = state.owners;
  const hasOneOwnerSet = state.owners.every((others) => isSameSet(others, owners));
  // The replicas do not know the expiries that this node has revealed without a write.
  return supports(state, countedPages) && hasOneOwnerSet && deps.leader.dueExpiries.isEmpty;
}

export class PendingRangeCount extends PendingRange {
  protected override requestFor(query: PageQuery): MessageOf<"range"> {
    const { bucket } = this.command;
    const consistency = consistentBucketsOf(this.deps.ring().state).get(bucket);
    const countRule = {
      now: Math.max(0, Math.floor(this.deps.wallTime(this.startedAt))),
      isLww: requestDefaultsOf(this.deps, bucket).resolver === "lww",
      isConsistent: consistency !== undefined && !consistency.pending,
    };
    return { ...super.requestFor(query), countRule };
  }

  protected override onQuorum(now: Millis, queries: readonly PageQuery[]): void {
    const { counted, page } = queries[0]!.reply!;
    const next = page!.scannedTo;
    const agrees = ({ reply }: PageQuery): boolean => {
      const end = reply!.page!.scannedTo;
      return (
        isSameCount(counted!, reply!.counted) && (end && next ? isSameKey(end, next) : end === next)
      );
    };
    // A replica's limit counts only the keys that its own clock shows as unexpired.
    if (counted !== undefined && counted.count <= this.command.limit && queries.every(agrees))
      this.reply({ kind: "page", entries: [], count: counted.count, next });
    else this.restart(now, { ...this.command, countOnly: false });
  }
}
