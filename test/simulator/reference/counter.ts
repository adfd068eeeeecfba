/**
 * The reference model of a counter with an observed reset: a reset removes exactly the counts that
 * it saw. The total is the start value plus the remaining counts.
 */
import { latestOf, unseenBy, type Write } from "./writes.ts";

export type CounterChange =
  | { readonly kind: "increment"; readonly by: number }
  /** A `put` has the context of a read, so its number may depend on that read. */
  | { readonly kind: "set" | "put"; readonly value: number }
  /** Stores `value`, which is `by` more than the total that it read. */
  | {
      readonly kind: "modify";
      readonly value: number;
      readonly by: number;
      readonly isDegraded: boolean;
    }
  | { readonly kind: "delete" };

/** Undefined is an absent key. */
export type Total = number | undefined | "CONFLICT";

type CounterWrite = Write<CounterChange>;

/**
 * Returns the permitted results of a read. There are several only beside a concurrent `modify`, or a `set`
 * that reached no owner.
 */
export function totalsOf(writes: readonly CounterWrite[]): Total[] {
  const resets = writes.filter(({ change }) => change.kind !== "increment");
  const set = unseenBy(resets, resets).find(isFromUnreadSet);
  if (set === undefined) return totalsOfInformed(writes);
  return [...new Set(outcomesOf(set, writes).flatMap(totalsOf))];
}

/** Whether the write is a `set` that reached no owner, or a number that was computed there from such a set. */
function isFromUnreadSet({ change, missedOwners, saw }: CounterWrite): boolean {
  if (missedOwners === undefined || !("value" in change)) return false;
  const resets = [...saw].filter((one) => one.change.kind !== "increment");
  return change.kind === "set" || unseenBy(resets, resets).some(isFromUnreadSet);
}

/**
 * A set that reached no owner replaces the earlier writes that it missed. If it also missed a later one, it
 * may instead lose its number. Returns `writes` with each permitted outcome in place of the set.
 */
function outcomesOf(set: CounterWrite, writes: readonly CounterWrite[]): CounterWrite[][] {
  const missed = writes.filter((one) => one !== set && !set.saw.has(one) && !one.saw.has(set));
  const earlier = missed.filter(({ from }) => from <= set.to);
  const { value } = set.change as { value: number };
  const outcomes: Partial<CounterWrite>[] = [
    { change: { kind: "set", value }, saw: new Set([...set.saw, ...earlier]) },
  ];
  if (missed.some(({ to }) => to >= set.from)) outcomes.push({ change: { kind: "delete" } });
  if (set.missedOwners === "possibly") outcomes.push({}, { change: { kind: "set", value } });
  return outcomes.map((outcome) =>
    withChanged(writes, set, { ...outcome, missedOwners: undefined }),
  );
}

/** Copies the writes, with new fields in `changed`. A write that saw it also sees what it now sees. */
function withChanged(
  writes: readonly CounterWrite[],
  changed: CounterWrite,
  fields: Partial<CounterWrite>,
): CounterWrite[] {
  const copies = new Map(writes.map((one) => [one, { ...one, ...(one === changed && fields) }]));
  for (const copy of copies.values()) {
    const saw = copy.saw.has(changed) ? [...copy.saw, ...(fields.saw ?? [])] : [...copy.saw];
    copy.saw = new Set(saw.map((one) => copies.get(one) ?? one));
  }
  return [...copies.values()];
}

function totalsOfInformed(writes: readonly CounterWrite[]): Total[] {
  // A `modify` that could not read a value may lose to it.
  const mayLose = (write: CounterWrite): boolean =>
    isDegraded(write) &&
    writes.some((other) => other !== write && !write.saw.has(other) && !other.saw.has(write));
  const rest = writes.filter((write) => !mayLose(write));
  const lost =
    rest.length < writes.length ? totalsOfInformed(rest).filter((one) => one !== undefined) : [];
  return [...new Set([...evaluate(writes, "resets"), ...evaluate(writes, "adds"), ...lost])];
}

/** A `modify` either resets the counter to its result, or adds its difference as an increment does. */
function evaluate(writes: readonly CounterWrite[], modify: "resets" | "adds"): Total[] {
  const resetKinds = ["set", "put", "delete", ...(modify === "resets" ? ["modify"] : [])];
  const resets = writes.filter(({ change }) => resetKinds.includes(change.kind));
  const remaining = unseenBy(resets, writes);
  const counts = remaining.flatMap((write) =>
    "by" in write.change && !resets.includes(write) ? [write.change.by] : [],
  );
  const sum = counts.reduce((a, b) => a + b, 0);
  const starts = remaining.filter((write) => resets.includes(write) && "value" in write.change);
  if (starts.length === 0) return [counts.length === 0 ? undefined : sum];
  const totalFrom = ({ change }: CounterWrite): number =>
    ("value" in change ? change.value : 0) + sum;
  // The latest set wins, as if it had followed the other calls, and so do the numbers computed from it.
  const setsOf = (start: CounterWrite): CounterWrite[] => {
    const past = resets.filter((one) => one === start || start.saw.has(one));
    const overwrites = past.filter(({ change }) => ["set", "delete"].includes(change.kind));
    return unseenBy(overwrites, overwrites).filter(({ change }) => change.kind === "set");
  };
  const latestSets = latestOf(starts.flatMap(setsOf));
  const groups = latestSets.map((set) => starts.filter((start) => setsOf(start).includes(set)));
  // Each computed number may hold a change, so none wins over another, unless that could not read.
  const isComputed = starts.every(({ change }) => change.kind !== "set");
  return [...groups, ...(isComputed ? [starts] : [])].flatMap((rivals): Total[] => {
    if (rivals.length === 1) return rivals.map(totalFrom);
    const informed = rivals.filter((write) => !isDegraded(write));
    return informed.length === 1 ? ["CONFLICT", ...informed.map(totalFrom)] : ["CONFLICT"];
  });
}

function isDegraded({ change }: CounterWrite): boolean {
  return change.kind === "modify" && change.isDegraded;
}
