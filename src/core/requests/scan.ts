/** Coordinates one page of a partition scan, in token order, by merging the pages of r owners. */

import type { Millis } from "../base/ids.ts";
import { pageKeysMax } from "../base/limits.ts";
import { matchesFilter, type ScanFilter } from "../base/scan-filter.ts";
import type { CommandOf } from "../commands.ts";
import type { ReplicaMessage } from "../messages.ts";
import { consistentBucketsOf } from "../ring/consistent-buckets.ts";
import { clusterProtocolOf } from "../ring/ring-state.ts";
import { compareKeys, type MergedPage, mergePages, type ReplicaPage } from "./merge-pages.ts";
import { type PagePlan, type PageReply, PendingPage } from "./pending-page.ts";
import { requestDefaultsOf } from "./pending-request.ts";
import { readCandidatesOf } from "./placement.ts";

export type ScanCommand = CommandOf<"scan"> & {
  /** If set, the scan ignores `bucket` and covers all buckets. Never sent over the network. */
  readonly allBuckets?: true;
  /** If true, the scan needs every owner in every data centre. Never sent over the network. */
  readonly allOwners?: boolean;
};

export class PendingScan extends PendingPage<ScanCommand> {
  protected plan(): PagePlan {
    const { liveness } = this.deps;
    const { partition, allOwners } = this.command;
    const ring = this.deps.ring();
    const nodes = allOwners
      ? ring.owners(partition).filter((node) => liveness.isLive(node))
      : readCandidatesOf({ ring, partition, liveness, strict: true }).nodes;
    const quorums: number[] = [];
    quorums[partition] = allOwners
      ? ring.owners(partition).length
      : Math.min(this.#readQuorum(), ring.localOwners(partition).length);
    return { sources: nodes.map((node) => ({ node, partitions: [partition] })), quorums };
  }

  protected requestFor(): ReplicaMessage {
    const { partition, after, limit } = this.command;
    const filter = this.#filter;
    const request = { kind: "list", request: this.id, partition, after } as const;
    const isSelective = filter.bucket !== undefined || filter.prefix.length > 0;
    if (!isSelective && !filter.keysOnly) return { ...request, limit };
    if (clusterProtocolOf(this.deps.ring().state) >= 3) return { ...request, limit, filter };
    // Older replicas cannot filter. The coordinator may discard most keys, so request a full page.
    return { ...request, limit: filter.bucket || filter.prefix.length > 0 ? pageKeysMax : limit };
  }

  protected replyOf(message: ReplicaMessage): PageReply | undefined {
    if (message.kind !== "list-reply") return undefined;
    const { failure, replicaState } = message;
    return {
      page: failure === undefined ? message : undefined,
      failure,
      excluded: replicaState === "rebuilding" ? [this.command.partition] : [],
      isStarting: failure === "NOT_READY",
    };
  }

  protected merge(pages: readonly ReplicaPage[], now: Millis): MergedPage {
    const filter = this.#filter;
    return mergePages(pages, {
      order: compareKeys,
      resolverOf: (bucket) => requestDefaultsOf(this.deps, bucket).resolver,
      consistentBuckets: consistentBucketsOf(this.deps.ring().state),
      isWanted: (key) => matchesFilter(key, filter),
      limit: this.command.limit,
      keysOnly: filter.keysOnly,
      now,
    });
  }

  get #filter(): ScanFilter {
    const { allBuckets, bucket, prefix, keysOnly = false } = this.command;
    return { bucket: allBuckets ? undefined : bucket, prefix, keysOnly };
  }

  /** Returns the read quorum. A scan of all buckets needs the largest r of any bucket. */
  #readQuorum(): number {
    const { r } = requestDefaultsOf(this.deps, this.command.bucket);
    if (!this.command.allBuckets) return r;
    const { buckets, n } = this.deps.ring().state;
    return Math.max(r, ...buckets.map((bucket) => (bucket.consistency ? (n >> 1) + 1 : bucket.r)));
  }
}
