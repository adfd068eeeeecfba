/** Hides expired values from clients. Under last-write-wins, they also hide older siblings. */

import type { Millis, NodeId } from "../base/ids.ts";
import type { Result } from "../commands.ts";
import type { Resolver } from "../ring/ring-state.ts";
import { isLaterSibling } from "../versions/last-write-wins.ts";
import { counterOf } from "../versions/vector.ts";
import {
  compareDots,
  contextOf,
  isExpired,
  type Sibling,
  type Versions,
} from "../versions/versions.ts";

export interface Seen {
  readonly now: Millis;
  readonly resolver: Resolver;
}

export function foundOf(
  versions: Versions,
  more: Seen & {
    readonly fastest: NodeId;
    readonly degraded: boolean;
    readonly trace: string | undefined;
  },
): Result & { readonly kind: "found" } {
  const { fastest, degraded, trace } = more;
  const shown = shownOf(versions.siblings, more);
  return {
    kind: "found",
    values: shown.map(({ value }) => value),
    // The context covers expired siblings too, so that the next write supersedes them.
    context: contextOf(versions),
    fastest,
    degraded,
    written: shown.map(({ time, dot }) => ({ time, actor: dot.actor })),
    expiries: shown.map(({ expiresAt }) => expiresAt),
    trace,
  };
}

/** Removes hidden siblings but keeps their dots in the context, as a delete would. */
export function withoutHidden(versions: Versions, seen: Seen): Versions {
  const { vector, dots, operations } = versions;
  const siblings = shownOf(versions.siblings, seen);
  if (siblings === versions.siblings) return versions;
  const gone = versions.siblings
    .filter((sibling) => !siblings.includes(sibling))
    .map(({ dot }) => dot)
    .filter(({ actor, counter }) => counterOf(vector, actor) < counter);
  return { vector, dots: [...dots, ...gone].sort(compareDots), operations, siblings };
}

function shownOf(siblings: readonly Sibling[], { now, resolver }: Seen): readonly Sibling[] {
  const isShown = (sibling: Sibling): boolean => !isExpired(sibling, now);
  if (siblings.every(isShown)) return siblings;
  const shown = siblings.filter(isShown);
  if (resolver !== "lww") return shown;
  const expired = siblings.filter((sibling) => !isShown(sibling));
  return shown.filter((sibling) => !expired.some((one) => isLaterSibling(one, sibling)));
}
