/** Counts how often each operation met each membership change and each fault. */
import { operationNames } from "./client/operations.ts";
import { changeNames, faultNames } from "./faults/catalog.ts";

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
