/**
 * Turns the stored siblings of a key into the values that clients see. It hides locks, TTL records and
 * expired values, joins the fields of a patched object, and resolves the resets of a counter.
 */

import type { Millis, NodeId } from "../../model/base/ids.ts";
import type { BucketResolver } from "../../model/ring/ring-state.ts";
import type { NumberVerdict } from "../../model/updates/counter.ts";
import {
  type CounterSibling,
  countsReadFrom,
  rebasedValues,
  resetOfExpired,
  withExpiredResets,
} from "../../model/updates/counter-base.ts";
import { resolveDegradedSets } from "../../model/updates/degraded-sets.ts";
import { withFieldsApplied } from "../../model/updates/fields.ts";
import { foldStartValues } from "../../model/updates/start-values.ts";
import { isBallot } from "../../model/versions/ballots.ts";
import { withoutRepeatedSets } from "../../model/versions/equal-siblings.ts";
import { isLaterSibling } from "../../model/versions/last-write-wins.ts";
import {
  currentLifetime,
  expiresAsWhole,
  expiryAmong,
  lifetimesOf,
  sinceOf,
} from "../../model/versions/lifetimes.ts";
import { withoutLock } from "../../model/versions/locks.ts";
import { holdsValue, isField, isSimple, withoutFields } from "../../model/versions/sibling.ts";
import {
  ttlRecordReadFrom,
  withoutTtlRecords,
  withTtlApplied,
} from "../../model/versions/ttl-records.ts";
import { counterOf } from "../../model/versions/vector.ts";
import {
  compareDots,
  contextOf,
  dotOf,
  isExpired,
  type Sibling,
  type Versions,
  withSiblings,
} from "../../model/versions/versions.ts";
import type { ResultOf } from "../../protocol/commands.ts";

export interface VisibilityOptions {
  readonly now: Millis;
  readonly resolver: BucketResolver;
}

export interface KeyView {
  /** The unexpired stored siblings, including those that hold no value, but no TTL record. */
  readonly visible: readonly Sibling[];
  /** The visible values that count and are no fields, and the expired resets (updates/counter-base.ts). */
  readonly counted: readonly CounterSibling[];
  /** What clients see. Of the fields that only nodes know, a single value may keep its role. */
  readonly values: readonly Sibling[];
  readonly number: NumberVerdict | undefined;
  /** When the key was created, as far as the siblings show. Undefined if it is absent. */
  readonly since: Millis | undefined;
}

export function viewOf(all: readonly Sibling[], options: VisibilityOptions): KeyView {
  const stored = withoutTtlRecords(all);
  // Saves most reads the steps below.
  const only = stored.length === 1 ? stored[0] : undefined;
  if (stored.length === 0 || (only && isWholeValue(only) && !isExpired(only, options.now)))
    return {
      visible: stored,
      counted: stored,
      values: only === undefined || isSimple(only) ? stored : [toValue(only, only.expiresAt)],
      number: undefined,
      since: only && sinceOf(only),
    };
  const lifetimes = expiresAsWhole(stored) ? lifetimesOf(stored) : undefined;
  const lifetime = lifetimes && currentLifetime(lifetimes, options.now);
  const current = lifetimes ? (lifetime?.siblings ?? []) : stored;
  // The plain values that follow an expired counter or object expire one by one.
  const sharedLifetime = lifetime && expiresAsWhole(current) ? lifetime : undefined;
  const visible = sharedLifetime ? current : visibleSiblings(current, options);
  const ended = lifetimes?.ended.length ? [resetOfExpired(lifetimes.ended)] : [];
  const { plain, resets } = resolveDegradedSets({
    plain: withoutFields(visible).filter(holdsValue),
    resets: [...withoutFields(stored), ...ended],
  });
  const rebased = rebasedValues(plain, resets).map((value, i) =>
    value === plain[i]!.value ? plain[i]! : { ...plain[i]!, value },
  );
  // Releases up to 0.5.0 stored no roles. Their records must read as they did in those releases.
  const { siblings, number } = stored.some(({ role }) => role !== undefined)
    ? foldStartValues(rebased)
    : { siblings: rebased, number: undefined };
  const fields = visible.filter(isField);
  const joined = fields.length === 0 ? siblings : withFieldsApplied([...siblings, ...fields]);
  const timed = sharedLifetime ? joined : joined.map((one) => withExpiryAmong(one, current));
  const values = withoutRepeatedSets(timed).map((one) =>
    toValue(one, sharedLifetime?.expiresAt ?? one.expiresAt),
  );
  if (lifetimes) values.sort((a, b) => compareDots(a.dot, b.dot));
  const counted = withExpiredResets(plain, resets);
  const since = sharedLifetime?.since ?? (plain[0] && Math.min(...plain.map(sinceOf)));
  return {
    visible,
    counted,
    values,
    since,
    number: joined.length > siblings.length ? undefined : number,
  };
}

/** Whether the sibling is a value that is no part of a patched object, a counter or a CRDT. */
function isWholeValue({ role = "overwrite", field, counterBase }: Sibling): boolean {
  return role === "overwrite" && field === undefined && counterBase === undefined;
}

function withExpiryAmong(sibling: Sibling, siblings: readonly Sibling[]): Sibling {
  const expiresAt = expiryAmong(sibling, siblings);
  return expiresAt === sibling.expiresAt ? sibling : { ...sibling, expiresAt };
}

function toValue({ dot, operation, time, value }: Sibling, expiresAt: Millis): Sibling {
  return { dot, operation, time, expiresAt, value };
}

/** Builds the client's result for a successful get. */
export function toFoundResult(
  merged: Versions,
  options: VisibilityOptions & {
    readonly fastest: NodeId;
    readonly degraded: boolean;
    readonly trace: string | undefined;
    readonly wantsStored?: boolean | undefined;
    readonly isFromOwner?: boolean;
  },
): ResultOf<"found"> {
  const { fastest, degraded, trace, isFromOwner = !degraded } = options;
  // A write that follows this read finds the visible siblings in `versions` by their identity.
  const versions = withSiblings(merged, withTtlApplied(merged.siblings));
  const view = viewOf(withoutLock(versions).siblings, options);
  const { visible, counted, number } = view;
  const { values, written, expiries } = valuesOf(view.values);
  return {
    kind: "found",
    values,
    // The context covers expired siblings too, so that the next write supersedes them.
    context: contextOf(versions),
    fastest,
    degraded,
    written,
    expiries,
    number,
    counts: countsReadFrom(counted),
    ttlRecord: ttlRecordReadFrom(versions.siblings, visible),
    trace,
    stored: options.wantsStored ? { versions, visible, counted, isFromOwner } : undefined,
  };
}

/** Converts the values of a view to the fields of a get's result. */
export function valuesOf(
  siblings: readonly Sibling[],
): Pick<ResultOf<"found">, "values" | "written" | "expiries"> {
  return {
    values: siblings.map(({ value }) => value),
    written: siblings.map(({ time, dot }) => ({ time, actor: dot.actor })),
    expiries: siblings.map(({ expiresAt }) => expiresAt),
  };
}

/** Returns the versions with the values of `view`. The other siblings are recorded as overwritten. */
export function withoutHidden(versions: Versions, { values }: KeyView): Versions {
  const { vector, dots, operations, siblings } = versions;
  if (values === siblings) {
    const [only] = siblings;
    // Only nodes use roles, so the reply omits them.
    if (only?.role === undefined) return versions;
    return { vector, dots, operations, siblings: [toValue(only, only.expiresAt)] };
  }
  const shown = new Set(values.map(dotOf));
  const hiddenDots = siblings
    .map(dotOf)
    .filter((dot) => !shown.has(dot) && counterOf(vector, dot.actor) < dot.counter);
  // A client's context must name every patch and set that it replaces, or a late attempt would return.
  const known = siblings.some((one) => isField(one) || one.role === "overwrite")
    ? contextOf(versions).operations
    : operations;
  return {
    vector,
    dots: [...dots, ...hiddenDots].sort(compareDots),
    operations: known,
    siblings: values,
  };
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

/** Under last-write-wins, an expired sibling also hides the older ones. */
function visibleSiblings(
  siblings: readonly Sibling[],
  { now, resolver }: VisibilityOptions,
): readonly Sibling[] {
  const isUnexpired = (sibling: Sibling): boolean =>
    holdsValue(sibling) && !isExpired(withExpiryAmong(sibling, siblings), now);
  if (siblings.every(isUnexpired)) return siblings;
  const visible = siblings.filter(isUnexpired);
  if (resolver !== "lww") return visible;
  const expired = siblings.filter((sibling) => !isUnexpired(sibling));
  return visible.filter((sibling) => !expired.some((one) => isLaterSibling(one, sibling)));
}
