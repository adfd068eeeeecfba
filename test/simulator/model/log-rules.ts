/**
 * The rules of docs/guarantees.md for one log from which nothing is deleted. Every append has its own
 * value. The entries of the converged log give the order, and each earlier observation must agree with it.
 */
import type { KeyCall } from "./history.ts";

type Period = Pick<KeyCall, "start" | "end">;
export type Entry = readonly [number: number, value: string];

interface AppendCall extends Period, Pick<KeyCall, "outcome"> {
  /** The values that one transaction appended, in order. */
  readonly values: readonly string[];
  /** Their numbers, if the caller learnt them. */
  readonly numbers?: readonly number[] | undefined;
  /** Whether the transaction also added the number of its values to the log's tally, which is another key. */
  readonly isTallied: boolean;
}

export interface LogRead extends Period {
  /** A scan can show a part of a transaction, so only its committed entries must have no gap. */
  readonly kind: "readLog" | "scan";
  readonly after: number;
  readonly before?: number | undefined;
  readonly limit?: number | undefined;
  readonly reverse?: boolean | undefined;
  readonly entries: readonly Entry[];
  /** False if the read failed or was stopped after these entries. */
  readonly isComplete: boolean;
}

/** A transaction's read of the head and the tally. */
interface Audit extends Period {
  readonly head: number;
  readonly tally: number;
}

export class LogHistory {
  readonly appends: AppendCall[] = [];
  readonly reads: LogRead[] = [];
  readonly audits: Audit[] = [];

  /** `stored` is a scan of the converged log. */
  *check(stored: readonly Entry[]): Generator<string> {
    const gap = stored.find(([number], i) => number !== i + 1);
    if (gap !== undefined) return yield `a gap precedes entry ${gap[0]}`;
    const values = stored.map(([, value]) => value);
    const appendOf = (value: string) => this.appends.find((one) => one.values.includes(value));
    for (const [number, value] of stored) {
      if (values.indexOf(value) !== number - 1) yield `${value} was appended twice`;
      if (appendOf(value) === undefined) yield `entry ${number}, ${value}, was never appended`;
    }
    for (const append of this.appends)
      for (const problem of this.#checkAppend(append, values))
        yield `${problem}: ${JSON.stringify(append)}`;
    for (const read of this.reads)
      for (const problem of this.#checkRead(read, values))
        yield `${problem}: ${JSON.stringify(read)}`;
    for (const audit of this.audits) {
      const tallied = values.slice(0, audit.head).filter((value) => appendOf(value)?.isTallied);
      if (audit.head > values.length || audit.head < this.#committedBefore(audit.start, values))
        yield `a transaction read a wrong head: ${JSON.stringify(audit)}`;
      else if (audit.tally !== tallied.length)
        yield `the tally must be ${tallied.length}: ${JSON.stringify(audit)}`;
    }
  }

  *#checkAppend(append: AppendCall, values: readonly string[]): Generator<string> {
    const { outcome, start } = append;
    const numbers = append.values.map((value) => values.indexOf(value) + 1);
    if (outcome === "refused") yield "an append found its entry in use";
    if (numbers.every((number) => number === 0)) {
      if (outcome === "ok") yield "an acknowledged append is missing";
      return;
    }
    const first = numbers[0]!;
    if (outcome === "failed") yield `an append that was not applied is entry ${first}`;
    if (first === 0 || numbers.some((number, i) => number !== first + i))
      yield `the appends of one transaction are the entries ${numbers}`;
    if (append.numbers !== undefined && `${append.numbers}` !== `${numbers}`)
      yield `an append is at ${numbers}, which is not the number that it returned`;
    const committed = this.#committedBefore(start, values);
    if (first <= committed) yield `entry ${first} began after entry ${committed} had committed`;
  }

  *#checkRead(read: LogRead, values: readonly string[]): Generator<string> {
    const { after, before = Infinity, limit = Infinity, reverse, entries } = read;
    const wrong = entries.find(([number, value]) => values[number - 1] !== value);
    if (wrong !== undefined) yield `a reader saw another entry ${wrong[0]} than the last scan`;
    const committed = this.#committedBefore(read.start, values);
    const seen = entries
      .map(([number]) => number)
      .filter((number) => read.kind === "readLog" || number <= committed);
    const last = Math.min(before - 1, Math.max(committed, ...seen));
    const range = Array.from({ length: Math.max(0, last - after) }, (_, i) => after + 1 + i);
    const length = Math.min(limit, read.isComplete ? Infinity : seen.length);
    const expected = (reverse ? range.reverse() : range).slice(0, length);
    if (`${seen}` !== `${expected}`) yield `a reader must see the entries [${expected}]`;
  }

  /** Returns the highest number that some caller knew to be committed before `time`. */
  #committedBefore(time: number, values: readonly string[]): number {
    const hasEnded = ({ end }: Period): boolean => end < time;
    const acknowledged = this.appends.filter((one) => one.outcome === "ok" && hasEnded(one));
    return Math.max(
      0,
      ...acknowledged.map((append) => values.indexOf(append.values.at(-1)!) + 1),
      ...this.reads.filter(hasEnded).flatMap(({ entries }) => entries.map(([number]) => number)),
      ...this.audits.filter(hasEnded).map(({ head }) => head),
    );
  }
}
