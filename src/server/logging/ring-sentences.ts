/** Describes the difference between two rings for the console: one sentence for each change. */

import { formatTtl, plural } from "../../core/base/quantities.ts";
import { bucketDefaults } from "../../core/ring/bucket-changes.ts";
import type { RingBucket, RingState, StagedChange } from "../../core/ring/ring-state.ts";
import { countStartedMoves, describeClusterChanges } from "./ring-changes.ts";

type BucketSettings = Pick<RingBucket, keyof typeof bucketDefaults>;

/** The rings may be several epochs apart. */
export function ringSentences(before: RingState, after: RingState): string[] {
  const sentences = describeClusterChanges(before, after);
  // A commit also empties the list, but its changes have their own sentences.
  if (sentences.length === 0 && before.staged.length > 0 && after.staged.length === 0)
    sentences.push("no membership changes remain staged");
  const staged = before.staged.flatMap(stagedSentence);
  sentences.push(...after.staged.flatMap(stagedSentence).filter((one) => !staged.includes(one)));
  const moves = countStartedMoves(before, after);
  if (moves > 0) sentences.push(`${plural(moves, "partition move")} started`);
  return [...sentences, ...bucketSentences(before, after)];
}

/** Staged joins are omitted, because they appear as member changes. */
function stagedSentence(change: StagedChange): string[] {
  if (change.kind === "join") return [];
  const { kind, node } = change;
  if (kind === "weight") return [`a weight of ${change.weight} was staged for node ${node}`];
  return [`node ${node} was staged ${kind === "leave" ? "to leave" : "for removal"}`];
}

function bucketSentences(before: RingState, after: RingState): string[] {
  const [earlier, current] = [effectiveBuckets(before), effectiveBuckets(after)];
  const dropped = [...earlier.keys()].filter((name) => !current.has(name));
  return [
    ...[...current].flatMap(([name, bucket]) => bucketSentence(earlier.get(name), bucket)),
    ...dropped.map((name) => `bucket ${JSON.stringify(name)} was dropped`),
  ];
}

/** A pending bucket counts as it was before, because its creation may still fail. */
function effectiveBuckets({ buckets }: RingState): Map<string, RingBucket> {
  const effective = new Map<string, RingBucket>();
  for (const bucket of buckets) {
    const { consistency, ...ordinary } = bucket;
    if (consistency?.pending === undefined) effective.set(bucket.name, bucket);
    else if (consistency.pending.hadRecord) effective.set(bucket.name, ordinary);
  }
  return effective;
}

function bucketSentence(before: RingBucket | undefined, after: RingBucket): string[] {
  const subject = `bucket ${JSON.stringify(after.name)}`;
  const home = after.consistency?.home;
  // Only a creation sets the home.
  if (before !== undefined && before.consistency?.home === home) {
    const changed = listChangedSettings(before, after);
    return changed === "" ? [] : [`${subject} now has ${changed}`];
  }
  const created =
    home === undefined
      ? `${subject} was created`
      : `consistent ${subject} was created in data centre ${home}`;
  const settings = listChangedSettings(bucketDefaults, after);
  return [settings === "" ? created : `${created} with ${settings}`];
}

function listChangedSettings(before: BucketSettings, after: BucketSettings): string {
  const earlier = describeSettings(before);
  const changed = describeSettings(after).filter((phrase) => !earlier.includes(phrase));
  return [changed.slice(0, -1).join(", "), changed.at(-1)].filter(Boolean).join(" and ");
}

function describeSettings({ r, w, resolver, ttlMs }: BucketSettings): string[] {
  return [
    resolver === "siblings" ? "no resolver" : `the ${resolver} resolver`,
    r === 0 ? "the default read quorum" : `a read quorum of ${r}`,
    w === 0 ? "the default write quorum" : `a write quorum of ${w}`,
    ttlMs === 0 ? "no default TTL" : `a default TTL of ${formatTtl(ttlMs)}`,
  ];
}
