/** Serves the pages of listings to coordinators: a partition in token order, or a key range. */

import type { Millis, NodeId, Partition } from "../../model/base/ids.ts";
import { pageKeysMax, scanPageBytesTarget } from "../../model/base/limits.ts";
import type { TimedWait } from "../../model/base/wait-causes.ts";
import { consistentBucketsOf } from "../../model/ring/consistent-buckets.ts";
import type { MessageOf } from "../../protocol/messages.ts";
import type { StoreOutcome } from "../events.ts";
import type { NodeContext, ReplicaStateView } from "../node-context.ts";

export interface ReplicaDeps extends NodeContext {
  readonly replicaState: ReplicaStateView;
  readonly watermarks: {
    isCurrent(partition: Partition): boolean;
    latestRoundOf(partition: Partition): number;
  };
}

type Page = Extract<StoreOutcome, { kind: "entries" }>;

export function servePartitionPage(
  deps: ReplicaDeps,
  from: NodeId,
  { request, partition, after, limit, filter }: MessageOf<"list">,
  senderEpoch: number,
): void {
  const { effects, ring, replicaState, watermarks } = deps;
  const startedAt = deps.loop.now;
  const reply = (failure: string | undefined, page?: Page): void =>
    effects.send(from, {
      kind: "list-reply",
      request,
      replicaState: ring().holds(partition) ? replicaState.of(partition) : "rebuilding",
      entries: page?.entries ?? [],
      isEnd: page?.isEnd ?? true,
      scannedTo: page?.scannedTo,
      waited: page && tombstoneWaitOf(deps.self, page, deps.loop.now - startedAt),
      failure,
    });
  if (!ring().holds(partition)) reply("not-owner");
  else if (!watermarks.isCurrent(partition) || hasMissedCreation(deps, senderEpoch, filter?.bucket))
    reply("NOT_READY");
  else {
    const bounds = { limit: clampLimit(limit), bytes: scanPageBytesTarget };
    const work = { kind: "list", partition, after, filter, isAwaited: true, ...bounds } as const;
    effects.store(work, (outcome) =>
      outcome.kind === "entries" ? reply(undefined, outcome) : reply(errorCodeOf(outcome)),
    );
  }
}

export function serveRangePage(
  deps: ReplicaDeps,
  from: NodeId,
  {
    request,
    query,
    partitions: requested,
    snapshot,
    keys,
    countRule,
    skipsExpiredAt,
    isForWatch,
    isVote,
  }: MessageOf<"range">,
  senderEpoch: number,
): void {
  const { effects, ring, replicaState, watermarks } = deps;
  const startedAt = deps.loop.now;
  // The partitions of a snapshot were checked when it was taken.
  const isSnapshot = snapshot !== undefined;
  if (!isSnapshot && hasMissedCreation(deps, senderEpoch, query.bucket)) {
    effects.send(from, {
      kind: "range-reply",
      request,
      entries: [],
      scannedTo: undefined,
      excluded: requested,
      isLookup: keys !== undefined,
      isStarting: true,
      failure: "NOT_READY",
    });
    return;
  }
  const isComplete = (partition: Partition): boolean =>
    isSnapshot || (ring().holds(partition) && replicaState.of(partition) !== "rebuilding");
  const partitions: Partition[] = [];
  const incomplete = new Set<Partition>();
  let isStarting = false;
  for (const partition of requested) {
    const isHeld = isSnapshot || ring().holds(partition);
    // Any other partition may hold values that were deleted elsewhere and have no tombstone left.
    const isRead = isSnapshot || (isHeld && watermarks.isCurrent(partition));
    if (isRead) partitions.push(partition);
    else isStarting ||= isHeld;
    if (!isRead || !isComplete(partition)) incomplete.add(partition);
  }
  const voted = isVote ? requested[0] : undefined;
  const isFallback = voted !== undefined && !ring().holds(voted);
  const clamped = { ...query, limit: clampLimit(query.limit) };
  const work = {
    kind: "range",
    query: clamped,
    partitions,
    snapshot,
    keys,
    isForWatch,
    skipsExpiredAt,
    hintTargets: isFallback ? ring().replicas(voted) : undefined,
    liveKeys: countRule && {
      ...countRule,
      countMax: Math.max(1, countRule.countMax),
    },
    bytes: scanPageBytesTarget,
  } as const;
  const sumGcRounds = (): number =>
    isSnapshot ? 0 : requested.reduce((sum, one) => sum + watermarks.latestRoundOf(one), 0);
  const gcRoundsBeforePage = keys === undefined ? sumGcRounds() : undefined;
  effects.store(work, (outcome) => {
    const omitsDeletes = !isFallback;
    const page = outcome.kind === "entries" ? outcome : undefined;
    const live = outcome.kind === "live-keys" ? outcome : undefined;
    const failure = errorCodeOf(outcome);
    effects.send(from, {
      kind: "range-reply",
      request,
      entries: page?.entries ?? [],
      counted: live && { count: live.count, digest: live.digest },
      wallTime: page?.wallTime,
      scannedTo: (page ?? live)?.scannedTo,
      excluded: requested.filter(
        (one) => (incomplete.size > 0 && incomplete.has(one)) || !isComplete(one),
      ),
      omitsDeletes,
      gcRounds: omitsDeletes ? (gcRoundsBeforePage ?? sumGcRounds()) : undefined,
      isLookup: keys !== undefined,
      isCatchingUp: voted !== undefined && replicaState.of(voted) !== "current",
      isDiskFull: isVote && page?.isDiskFull,
      isStarting: isStarting || failure === "INDEX_BUILDING" || failure === "NOT_READY",
      waited: tombstoneWaitOf(deps.self, outcome, deps.loop.now - startedAt),
      failure,
    });
  });
}

/**
 * True if the coordinator's ring is older than the consistent bucket. Its page would count the replies as
 * those of an ordinary bucket, and could omit an acknowledged write. It starts again when it has the ring.
 */
function hasMissedCreation(
  { ring }: ReplicaDeps,
  senderEpoch: number,
  bucket: string | undefined,
): boolean {
  if (senderEpoch === 0 || bucket === undefined) return false;
  return senderEpoch < (consistentBucketsOf(ring().state).get(bucket)?.createdIn ?? 0);
}

export function isMostlyTombstones(outcome: StoreOutcome): boolean {
  return "isMostlyTombstones" in outcome && outcome.isMostlyTombstones === true;
}

/** Blames tombstones for the `ms` that the node's store took, if they were most of what it read. */
export function tombstoneWaitOf(
  node: NodeId,
  outcome: StoreOutcome,
  ms: Millis,
): TimedWait | undefined {
  if (!isMostlyTombstones(outcome)) return undefined;
  return { cause: "tombstones", nodes: [node], ms: Math.round(ms) };
}

export function clampLimit(limit: number): number {
  return Math.min(Math.max(1, limit), pageKeysMax);
}

export function errorCodeOf(outcome: StoreOutcome): string | undefined {
  return outcome.kind === "failed" ? outcome.code : undefined;
}
