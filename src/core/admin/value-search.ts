/** A member's part in the creation of a consistent bucket (bucket-creation.ts): it searches for a value. */
import type { Millis, Partition } from "../../model/base/ids.ts";
import { findBucket } from "../../model/ring/buckets.ts";
import type { Ballot } from "../../model/versions/ballots.ts";
import type { Promises } from "../consistent/promises.ts";
import type { NodeContext, ReplicaStateView } from "../node-context.ts";

/** Asks for an unexpired value of a bucket that became pending in `epoch`. */
export interface ValueQuestion {
  readonly bucket: string;
  readonly epoch: number;
  readonly place: "hints" | "data";
  /** A node in the bucket's home first promises a ballot above this one. */
  readonly fence?: Ballot | undefined;
}

export interface ValueAnswer {
  readonly hasValue: boolean;
  /** The node's highest ballot. */
  readonly promised?: Ballot;
  /** The node owns a partition whose data is incomplete. Reported with the hints. */
  readonly isRebuilding?: boolean;
  /**
   * The node has a value in a former partition that it has yet to hand over. The owners may lack that
   * value, or may have deleted it since. Reported with the hints.
   */
  readonly hasFormerValue?: boolean;
}

export interface ValueSearchDeps extends NodeContext {
  now(): Millis;
  readonly replicaState: ReplicaStateView;
  readonly promises: Pick<Promises, "highest" | "raiseAllAbove">;
  /** Returns the partitions that this node does not hold, and whose owners may lack some of its data. */
  pendingHandovers(): readonly Partition[];
}

/** Replies with undefined if the store fails. */
export function searchForValue(
  deps: ValueSearchDeps,
  { bucket, place, fence }: ValueQuestion,
  reply: (answer: ValueAnswer | undefined) => void,
): void {
  const { promises, effects, replicaState, self } = deps;
  const ring = deps.ring();
  const now = deps.wallTime(deps.now());
  const find = (
    place: ValueQuestion["place"],
    partitions: readonly Partition[],
    done: (hasValue: boolean) => void,
  ): void =>
    effects.store({ kind: "find-value", bucket, place, partitions, now }, (outcome) =>
      outcome.kind === "value-search" ? done(outcome.hasValue) : reply(undefined),
    );
  const held = ring.heldPartitions();
  const answer = (doubts: Pick<ValueAnswer, "isRebuilding" | "hasFormerValue"> = {}): void =>
    find(place, held, (hasValue) => reply({ hasValue, promised: promises.highest, ...doubts }));
  if (place === "hints") {
    const isRebuilding = held.some(
      (one) => replicaState.of(one) === "rebuilding" && ring.owners(one).includes(self),
    );
    const former = deps.pendingHandovers();
    if (former.length === 0) answer({ isRebuilding });
    else find("data", former, (hasFormerValue) => answer({ isRebuilding, hasFormerValue }));
    return;
  }
  const isHome = findBucket(ring.state, bucket)?.consistency?.home === ring.dcOf(self);
  if (fence !== undefined && isHome) promises.raiseAllAbove(fence, () => answer());
  else answer();
}
