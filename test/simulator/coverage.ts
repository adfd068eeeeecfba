/** Counts how often each operation met each membership change and each fault. */
import { operationNames } from "./client/operations.ts";
import { changeNames, faultNames } from "./faults/catalog.ts";
import { chooseSituation } from "./situation.ts";

/** A membership change or a fault, with the time that injecting it took. */
export interface Injection {
  readonly name: string;
  readonly from: number;
  readonly to: number;
}

interface TimedCall {
  readonly operation: string;
  readonly start: number;
  readonly end: number;
}

/** The number of meetings, by "OPERATION EVENT". */
export type Meetings = Record<string, number>;

/** A call meets an event if it runs during the event or within this time after it. */
const windowMs = 1_000;
const seedsSearchedMax = 50_000;
const eventNames = [...changeNames, ...faultNames];

/** Counts each event once for each operation that met it. */
export function countMeetings(calls: readonly TimedCall[], events: readonly Injection[]): Meetings {
  const meetings: Meetings = {};
  for (const { name, from, to } of events) {
    const met = calls.filter(({ start, end }) => start <= to + windowMs && end >= from);
    for (const operation of new Set(met.map((call) => call.operation)))
      addMeetings(meetings, { [`${operation} ${name}`]: 1 });
  }
  return meetings;
}

export function addMeetings(total: Meetings, more: Meetings): void {
  for (const [pair, count] of Object.entries(more)) total[pair] = (total[pair] ?? 0) + count;
}

export function pairsThatNeverMet(meetings: Meetings): string[] {
  const pairs = operationNames.flatMap((one) => eventNames.map((event) => `${one} ${event}`));
  return pairs.filter((pair) => meetings[pair] === undefined);
}

/** Returns the first `count` seeds from `first` whose default mix has both names of one of the pairs. */
export function seedsThatEnable(pairs: readonly string[], first: number, count: number): number[] {
  const seeds: number[] = [];
  for (let seed = first; seed < first + seedsSearchedMax && seeds.length < count; seed++) {
    const { operations, changes, faults } = chooseSituation({ seed });
    const enabled = new Set([...operations, ...changes, ...faults]);
    if (pairs.some((pair) => pair.split(" ").every((name) => enabled.has(name)))) seeds.push(seed);
  }
  return seeds;
}

/** Formats a table with a row for each event, and a numbered column for each operation. */
export function formatMeetings(meetings: Meetings): string {
  const row = (title: string, cells: readonly number[]): string =>
    title.padEnd(17) + cells.map((cell) => `${cell}`.padStart(5)).join("");
  const countsOf = (event: string) => operationNames.map((one) => meetings[`${one} ${event}`] ?? 0);
  return [
    operationNames.map((name, i) => `${i + 1}=${name}`).join(" "),
    row(
      "",
      operationNames.map((_, i) => i + 1),
    ),
    ...eventNames.map((event) => row(event, countsOf(event))),
  ].join("\n");
}
