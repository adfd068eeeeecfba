/**
 * A counter, a CRDT or a patched object expires as a whole, because its siblings form one value. If
 * they expired one by one, a live key would lose writes.
 *
 * Each sibling covers the time from the key's creation, as its writer knew it, to its expiry. Siblings
 * whose times overlap form a lifetime, which ends at the latest of their expiry times. Only the last
 * lifetime can be alive, whatever the reader's clock says: a later one began after the others ended.
 *
 * A write without a TTL inherits the expiry time that it read. If a concurrent change had ended the
 * key before that write, the write starts a new lifetime.
 */
import type { Millis } from "../base/ids.ts";
import { continuesCounter } from "./counter-end.ts";
import { type Sibling, withoutFields } from "./sibling.ts";

export interface Lifetime {
  readonly since: Millis;
  /** 0 means never. */
  readonly expiresAt: Millis;
  readonly siblings: readonly Sibling[];
}

export interface Lifetimes {
  /** Oldest first. They omit deletes, and the `expire` records that apply to no counter. */
  readonly all: readonly Lifetime[];
  /** Siblings that expired although a concurrent increment still holds their counts. */
  readonly ended: readonly Sibling[];
}

interface Span {
  readonly sibling: Sibling;
  since: Millis;
  end: Millis;
}

const never = Number.POSITIVE_INFINITY;

export function expiresAsWhole(siblings: readonly Sibling[]): boolean {
  for (const { field, role } of siblings)
    if (field !== undefined || role === "crdt" || role === "expire") return true;
  // An integer that has replaced counts is a counter's start value.
  return siblings.some(
    (one) => one.role !== undefined && one.role !== "delete" && continuesCounter(one),
  );
}

export function lifetimesOf(stored: readonly Sibling[]): Lifetimes {
  const siblings = stored.filter(
    (one) => one.role !== "delete" && (one.role !== "expire" || isExpireInForce(one, stored)),
  );
  if (siblings.length === 0) return { all: [], ended: [] };
  // Saves most keys the sort.
  if (siblings.every(({ expiresAt }) => expiresAt === 0)) {
    const since = siblings.reduce((first, one) => Math.min(first, sinceOf(one)), never);
    return { all: [{ since, expiresAt: 0, siblings }], ended: [] };
  }
  const spans = siblings.map(spanOf);
  const ended = applyChanges(spans);
  const all: Lifetime[] = [];
  const sorted = spans.sort((a, b) => a.since - b.since);
  for (let at = 0; at < sorted.length;) {
    const { since } = sorted[at]!;
    const members: Sibling[] = [];
    let end = 0;
    do {
      members.push(sorted[at]!.sibling);
      end = Math.max(end, sorted[at]!.end);
    } while (++at < sorted.length && sorted[at]!.since < end);
    all.push({ since, expiresAt: end === never ? 0 : end, siblings: members });
  }
  return { all, ended };
}

/** Returns the lifetime that has not ended at `now`, if it holds a value. */
export function currentLifetime({ all }: Lifetimes, now: Millis): Lifetime | undefined {
  const last = all.at(-1);
  if (last === undefined || (last.expiresAt !== 0 && last.expiresAt <= now)) return undefined;
  return last.siblings.some(isValue) ? last : undefined;
}

function isValue({ role }: Sibling): boolean {
  return role !== "expire" && role !== "removal";
}

/** Returns the siblings in the same order, each with the time at which it expires. Never store them. */
export function withWholeExpiry(siblings: readonly Sibling[]): readonly Sibling[] {
  if (!expiresAsWhole(siblings)) return siblings;
  const ends = new Map<Sibling, Millis>();
  for (const { expiresAt, siblings: members } of lifetimesOf(siblings).all)
    if (!expiresAsWhole(members)) for (const one of members) ends.set(one, one.expiresAt);
    else if (members.some(isValue)) for (const one of members) ends.set(one, expiresAt);
    // An `expire` that has taken effect still ends the counts that it saw.
    else for (const one of members) if (one.role === "expire") ends.set(one, expiresAt);
  return siblings.map((one) => {
    const expiresAt = ends.get(one) ?? 1;
    return expiresAt === one.expiresAt ? one : { ...one, expiresAt };
  });
}

/** Orders the changes of a key's expiry time. A write that inherits the time keeps this number. */
export function expiryVersionOf({ expirySetAt, role, field, time }: Sibling): Millis {
  const hasOwnExpiry =
    role === "set" || role === "put" || (role === undefined && field === undefined);
  return expirySetAt ?? (hasOwnExpiry ? time : 0);
}

/** An `expire` applies to the counts that were added to its counter, unless that was reset. */
function isExpireInForce({ counterBase }: Sibling, siblings: readonly Sibling[]): boolean {
  const setAt = counterBase?.setAt ?? 0;
  return (
    siblings.some(({ role }) => role === "crdt") &&
    !siblings.some((one) => (one.counterBase?.setAt ?? 0) > setAt)
  );
}

/**
 * Applies changes of the expiry time to the writes that have not seen them. One that came after that
 * time starts a new lifetime. An earlier increment without a TTL expires with the counter, and of two
 * `expire` calls the later one counts. Returns the siblings whose counts such a new lifetime holds.
 */
function applyChanges(spans: readonly Span[]): Sibling[] {
  const byVersion = Map.groupBy(spans, ({ sibling }) => expiryVersionOf(sibling));
  const ended: Sibling[] = [];
  const older = new Set(spans);
  let continuedFrom = never;
  for (const [, changed] of [...byVersion].sort(([a], [b]) => b - a)) {
    for (const span of changed) older.delete(span);
    const end = changed.reduce((max, span) => Math.max(max, span.end), 0);
    // A later change of the same lifetime has replaced this one.
    const isFinal = end !== never && end <= continuedFrom;
    continuedFrom = changed.reduce((first, span) => Math.min(first, span.since), continuedFrom);
    const siblings = changed.map(({ sibling }) => sibling);
    if (isFinal && applyChange(siblings, end, older)) ended.push(...withoutFields(siblings));
  }
  return ended;
}

/** Returns whether counts outlive the change. */
function applyChange(changed: readonly Sibling[], end: Millis, older: Iterable<Span>): boolean {
  // A put with a context usually repeats the expiry time that its caller read.
  const isExplicit = changed.some((one) => one.expirySetAt !== undefined || one.role === "set");
  const isExpire = changed.some(({ role }) => role === "expire");
  let isOutlived = false;
  for (const span of older) {
    const { sibling } = span;
    // An earlier step may have moved the span, but the sibling still holds the counts since its own start.
    if (sinceOf(sibling) >= end || span.end <= end) continue;
    if (sibling.time >= end) {
      span.since = Math.min(sibling.time, span.end - 1);
      isOutlived ||= sibling.role === "crdt";
    } else if (isExplicit && isIncrementWithoutTtl(sibling)) span.end = end;
    else if (isExpire && sibling.role === "expire") span.end = end;
  }
  return isOutlived;
}

function isIncrementWithoutTtl({ role, expirySetAt, time }: Sibling): boolean {
  return role === "crdt" && expirySetAt !== undefined && expirySetAt < time;
}

/** A clock that was ahead can have set a write time after the expiry time. */
function spanOf(sibling: Sibling): Span {
  const end = sibling.expiresAt || never;
  return { sibling, since: Math.min(sinceOf(sibling), end - 1), end };
}

export function sinceOf({ since, time }: Sibling): Millis {
  return since ?? time;
}

/** Returns the `since` to store in a sibling that is written at `time`. */
export function sinceFor(time: Millis, since: Millis | undefined): Millis | undefined {
  return since !== undefined && since < time ? since : undefined;
}
