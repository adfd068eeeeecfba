/** Hides locks and expired values from clients and, under last-write-wins, older siblings of the latter. */

import type { Millis, NodeId } from "../base/ids.ts";
import type { ResultOf } from "../commands.ts";
import type { BucketResolver } from "../ring/ring-state.ts";
import { rebasedValues } from "../updates/counter-base.ts";
import { isBallot } from "../versions/ballots.ts";
import { isLaterSibling } from "../versions/last-write-wins.ts";
import { withoutLock } from "../versions/locks.ts";
import { counterOf } from "../versions/vector.ts";
import {
  compareDots,
  contextOf,
  hasOptionalFields,
  isExpired,
  type Sibling,
  type Versions,
} from "../versions/versions.ts";

export interface VisibilityOptions {
  readonly now: Millis;
  readonly resolver: BucketResolver;
}

/** Builds the client's result for a successful get. */
export function toFoundResult(
  versions: Versions,
  options: VisibilityOptions & {
    readonly fastest: NodeId;
    readonly degraded: boolean;
    readonly trace: string | undefined;
    readonly wantsStored?: boolean | undefined;
  },
): ResultOf<"found"> {
  const { fastest, degraded, trace } = options;
  const visible = visibleSiblings(withoutLock(versions).siblings, options);
  return {
    kind: "found",
    values: rebasedValues(visible, versions.siblings),
    // The context covers expired siblings too, so that the next write supersedes them.
    context: contextOf(versions),
    fastest,
    degraded,
    written: visible.map(({ time, dot }) => ({ time, actor: dot.actor })),
    expiries: visible.map(({ expiresAt }) => expiresAt),
    trace,
    stored: options.wantsStored ? { versions, visible } : undefined,
  };
}

/**
 * Removes expired siblings and, under last-write-wins, all siblings older than an expired one. The
 * removed siblings are recorded as overwritten. The others lose the fields that only nodes know.
 */
export function withoutHidden(versions: Versions, options: VisibilityOptions): Versions {
  const { vector, dots, operations } = versions;
  const siblings = visibleSiblings(withoutLock(versions).siblings, options);
  if (siblings === versions.siblings && !siblings.some(hasOptionalFields)) return versions;
  const hiddenDots = versions.siblings
    .filter((sibling) => !siblings.includes(sibling))
    .map(({ dot }) => dot)
    .filter(({ actor, counter }) => counterOf(vector, actor) < counter);
  return {
    vector,
    dots: [...dots, ...hiddenDots].sort(compareDots),
    operations,
    siblings: toClientSiblings(siblings, versions.siblings),
  };
}

function toClientSiblings(siblings: readonly Sibling[], stored: readonly Sibling[]): Sibling[] {
  return rebasedValues(siblings, stored).map((value, i) => {
    const { dot, operation, time, expiresAt } = siblings[i]!;
    return { dot, operation, time, expiresAt, value };
  });
}

/**
 * Keeps the value that a get of a consistent key would return. The key can also hold ordinary
 * writes, from a node that was unreachable when the bucket was created (consistent/register.ts).
 */
export function withOneValue(versions: Versions): Versions {
  const { siblings } = versions;
  if (siblings.every(({ dot }) => isBallot(dot.actor))) return versions;
  return { ...versions, siblings: siblings.filter(({ dot }) => isBallot(dot.actor)) };
}

function visibleSiblings(
  siblings: readonly Sibling[],
  { now, resolver }: VisibilityOptions,
): readonly Sibling[] {
  const isUnexpired = (sibling: Sibling): boolean => !isExpired(sibling, now);
  if (siblings.every(isUnexpired)) return siblings;
  const visible = siblings.filter(isUnexpired);
  if (resolver !== "lww") return visible;
  const expired = siblings.filter((sibling) => !isUnexpired(sibling));
  return visible.filter((sibling) => !expired.some((one) => isLaterSibling(one, sibling)));
}
