/**
 * The rules of docs/guarantees.md for a log whose head and entries other commands change. Every append has its
 * own value. A write with an unknown outcome never ends, because it may still be applied.
 */
import type { KeyCall } from "./history.ts";
import type { Entry } from "./log-rules.ts";

export type Period = Pick<KeyCall, "start" | "end">;

interface Append extends Period {
  readonly value: string;
  /** Set if the append was acknowledged. */
  readonly number: number | undefined;
  readonly isApplied: "yes" | "no" | "maybe";
  /** The error of an append that the log's state has refused. */
  readonly refusal: { readonly code: string; readonly message: string } | undefined;
}

export interface Edit extends Period {
  /** The entries that it may delete, expire or overwrite. */
  readonly removes?: readonly [first: number, last: number];
  /** `missing`: entries may be left without a head. `number` and `text`: it writes such a head. */
  readonly head?: "missing" | "number" | "text";
}

export interface EditedLogRead extends Period {
  readonly entries: readonly Entry[];
  /** When the reader got its first entry. */
  readonly firstAt: number;
  readonly isComplete: boolean;
  readonly failsAtGap: boolean;
}

export class EditedLogHistory {
  readonly appends: Append[] = [];
  readonly edits: Edit[] = [];
  /** Each begins at the start of the log. */
  readonly reads: EditedLogRead[] = [];

  /** `stored` is a scan of the converged log. */
  *check(stored: readonly Entry[]): Generator<string> {
    for (const append of this.appends)
      for (const problem of this.#checkAppend(append, stored))
        yield `${problem}: ${JSON.stringify(append)}`;
    for (const read of this.reads)
      for (const problem of this.#checkRead(read)) yield `${problem}: ${JSON.stringify(read)}`;
  }

  *#checkAppend(append: Append, stored: readonly Entry[]): Generator<string> {
    const { value, number, isApplied, refusal } = append;
    const numbers = stored.filter((entry) => entry[1] === value).map(([one]) => one);
    if (numbers.length > (isApplied === "no" ? 0 : 1)) yield `an append is stored as ${numbers}`;
    if (refusal !== undefined) {
      const isMissing = refusal.code === "PRECONDITION_FAILED";
      if (!this.#mayHaveHead(isMissing ? "missing" : "text", append))
        yield "a log with a number in its head refused an append";
      if (!refusal.message.includes(isMissing ? "deleteLog" : "to 0")) yield "no remedy is named";
    }
    if (number === undefined) return;
    if (numbers[0] !== number && (numbers.length > 0 || this.#existsUntil(append, Infinity)))
      yield "an acknowledged entry was lost, moved or overwritten";
    for (const earlier of this.#entriesBetween(append.start, append.end))
      if (earlier.number! >= number) yield `an append is not after entry ${earlier.number}`;
  }

  *#checkRead(read: EditedLogRead): Generator<string> {
    const { entries, start, end, firstAt, isComplete, failsAtGap } = read;
    if (entries.some(([number], i) => i > 0 && number <= entries[i - 1]![0]))
      yield "a reader's numbers do not ascend";
    if (failsAtGap && entries.some(([number], i) => number !== i + 1))
      yield "a reader passed a gap";
    const [lastNumber = 0, lastValue] = entries.at(-1) ?? [];
    const mustEnd = isComplete && !this.#mayHaveHead("missing", read);
    const required = this.#entriesBetween(start, end).filter(
      ({ number }) => mustEnd || number! < lastNumber,
    );
    // A reader must not continue in a later log of the same name.
    const lastStart = this.appends.find(({ value }) => value === lastValue)?.start ?? 0;
    required.push(
      ...this.#entriesBetween(lastStart, end).filter(
        (one) => one.start > firstAt && one.number! < lastNumber,
      ),
    );
    for (const { number, value } of required)
      if (!entries.some((entry) => entry[0] === number && entry[1] === value))
        yield `a reader skipped entry ${number}, ${value}`;
  }

  /** Returns the appends that were acknowledged before `from`, and whose entries must still exist at `to`. */
  #entriesBetween(from: number, to: number): Append[] {
    return this.appends.filter(
      (one) => one.number !== undefined && one.end < from && this.#existsUntil(one, to),
    );
  }

  #existsUntil({ number, start }: Append, time: number): boolean {
    return !this.edits.some(
      ({ removes: [first, last] = [0, 0], ...edit }) =>
        first <= number! && number! <= last && edit.start <= time && edit.end >= start,
    );
  }

  /** An edit's effect on the head lasts until a later edit has written a number. */
  #mayHaveHead(head: Edit["head"], { start, end }: Period): boolean {
    const isUndone = (edit: Edit): boolean =>
      this.edits.some((one) => one.head === "number" && one.start > edit.end && one.end < start);
    return this.edits.some((edit) => edit.head === head && edit.start <= end && !isUndone(edit));
  }
}
