/**
 * Checks calls against a reference model when faults hide what each call saw. It searches for a
 * causal order of the calls in which the model explains every result.
 */
import type { Write } from "./writes.ts";

export interface ObservedCall<Change, Result> extends Omit<Write<Change>, "saw" | "expiresAt"> {
  /** False if the call may not have been applied. */
  readonly isAcknowledged: boolean;
  /** The key's value before and after the call, where the caller learned it. */
  readonly before?: { readonly result: Result } | undefined;
  readonly after?: { readonly result: Result } | undefined;
}

export interface History<Change, Result, C extends ObservedCall<Change, Result>> {
  /** The search is exponential in their number. Five calls have 4,231 causal orders. */
  readonly calls: readonly C[];
  /** The result of a read that saw every applied call. */
  readonly final: Result;
  resultsOf(writes: readonly Write<Change>[]): Result[];
  mustSee(call: C, other: C): boolean;
  maySee(call: C, other: C): boolean;
  /** Whether `call` can supersede `other` by its operation ID, without the writes that `other` saw. */
  mayReplace?(call: C, other: C): boolean;
}

export function isExplained<Change, Result, C extends ObservedCall<Change, Result>>(
  history: History<Change, Result, C>,
): boolean {
  const { calls, final, resultsOf, mustSee, maySee, mayReplace } = history;
  const gives = (writes: Write<Change>[], observed: C["before"]): boolean =>
    observed === undefined || resultsOf(writes).includes(observed.result);

  const search = (applied: ReadonlyMap<C, Write<Change>>): boolean => {
    const rest = calls.filter((call) => !applied.has(call));
    const isComplete = rest.every(({ isAcknowledged }) => !isAcknowledged);
    if (isComplete && gives([...applied.values()], { result: final })) return true;
    return rest.some((call) => {
      if (rest.some((other) => other !== call && mustSee(call, other))) return false;
      let views: Write<Change>[][] = [[]];
      for (const [other, write] of applied) {
        // Whoever sees a write also sees the effects of those that it saw, unless it only names its ID.
        const implied = mayReplace?.(call, other) ? [] : [...write.saw];
        const larger = views
          .filter((view) => maySee(call, other) && implied.every((w) => view.includes(w)))
          .map((view) => [...view, write]);
        views = mustSee(call, other) ? larger : [...larger, ...views];
      }
      return views.some((view) => {
        const { change, from, to, missedOwners, before, after } = call;
        const write = { change, from, to, saw: new Set(view), expiresAt: Infinity, missedOwners };
        if (!gives(view, before) || !gives([...view, write], after)) return false;
        return search(new Map(applied).set(call, write));
      });
    });
  };
  return search(new Map());
}
