/** Describes the difference between two rings for the log. */

import type { Member, RingBucket, RingState, StagedChange } from "../../core/ring/ring-state.ts";
import { clusterProtocolOf } from "../../core/ring/ring-state.ts";

/**
 * Returns one phrase per change. The rings may be several epochs apart. Omits the progress of
 * partition moves, which takes many epochs, and reports only their start.
 */
export function describeRingChanges(before: RingState, after: RingState): string[] {
  const moves = countStartedMoves(before, after);
  return [
    ...describeClusterChanges(before, after),
    ...describeStagedChanges(before, after),
    ...describeBucketChanges(before, after),
    ...(moves > 0 ? [`partition moves started: ${moves}`] : []),
  ];
}

/** Describes the changes of the generation, the protocol and the members. */
export function describeClusterChanges(before: RingState, after: RingState): string[] {
  const changes: string[] = [];
  if (after.generation !== before.generation)
    changes.push(`ring force started generation ${after.generation}`);
  if (clusterProtocolOf(after) !== clusterProtocolOf(before))
    changes.push(`the cluster uses protocol ${clusterProtocolOf(after)}`);
  const earlierMembers = new Map(before.members.map((member) => [member.id, member]));
  for (const member of after.members) {
    for (const change of describeMemberChanges(earlierMembers.get(member.id), member))
      changes.push(`${labelOf(member)} ${change}`);
  }
  return changes;
}

export function countStartedMoves(before: RingState, after: RingState): number {
  const planned = new Set(before.moves.map(({ partition, to }) => `${partition} ${to}`));
  return after.moves.filter(({ partition, to }) => !planned.has(`${partition} ${to}`)).length;
}

function labelOf({ id, address }: Member): string {
  return `node ${id} (${address})`;
}

function describeMemberChanges(before: Member | undefined, after: Member): string[] {
  const changes = before?.state === after.state ? [] : [describeTransition(before, after)];
  if (before === undefined || after.state === "left") return changes;
  if (after.address !== before.address) changes.push(`moved from ${before.address}`);
  if (after.weight !== before.weight)
    changes.push(`changed weight from ${before.weight} to ${after.weight}`);
  if (after.certificate?.keyHash !== before.certificate?.keyHash)
    changes.push("recorded its certificate");
  return changes;
}

function describeTransition(before: Member | undefined, after: Member): string {
  switch (after.state) {
    case "joining":
      return "is waiting for a commit to join";
    case "member":
      return before?.state === "leaving" ? "is no longer leaving" : "is joining";
    case "leaving":
      return "is leaving";
    case "left":
      return before?.state === "joining" ? "is no longer joining" : "is no longer a member";
  }
}

/** Staged joins are omitted, because they appear as member changes. */
function describeStagedChanges(before: RingState, after: RingState): string[] {
  const describe = (change: StagedChange): string[] => {
    if (change.kind === "join") return [];
    const action = change.kind === "weight" ? `weight ${change.weight} for` : change.kind;
    return [`staged: ${action} node ${change.node}`];
  };
  const earlier = before.staged.flatMap(describe);
  if (earlier.length > 0 && after.staged.length === 0) return ["no changes remain staged"];
  return after.staged.flatMap(describe).filter((change) => !earlier.includes(change));
}

function describeBucketChanges(before: RingState, after: RingState): string[] {
  const settingsByName = ({ buckets }: RingState) =>
    new Map(buckets.map((bucket) => [bucket.name, formatSettings(bucket)]));
  const [earlier, current] = [settingsByName(before), settingsByName(after)];
  const changes: string[] = [];
  for (const [name, settings] of current) {
    if (earlier.get(name) === settings) continue;
    const verb = earlier.has(name) ? "changed" : "created";
    changes.push(`bucket ${JSON.stringify(name)} was ${verb}: ${settings}`);
  }
  for (const name of earlier.keys())
    if (!current.has(name)) changes.push(`bucket ${JSON.stringify(name)} was dropped`);
  return changes;
}

function formatSettings({ name: _, consistency, ...settings }: RingBucket): string {
  const consistent = consistency?.pending === undefined ? true : "pending";
  return Object.entries({ ...settings, ...(consistency && { consistent, home: consistency.home }) })
    .map(([name, value]) => `${name}=${value}`)
    .join(" ");
}
