/**
 * Counters. A consistent bucket stores a decimal integer. An ordinary bucket stores a PN-Counter,
 * whose siblings merge without losing counts. Either kind reads both forms.
 */
import { type Failed, failed } from "../base/failure.ts";
import { type PnCounter, pnCounter } from "../crdt/pn-counter.ts";
import type { Sum } from "./update.ts";

/** A decimal start value counts under this writer, so that concurrent conversions merge into one. */
const initialWriter = "initial";
const decimalBytesMax = 17;
const encoder = new TextEncoder();

/** Returns the number that a key's values hold, or undefined if any of them is not a counter. */
export function numberOf(values: readonly Uint8Array[]): number | undefined {
  const decimal = values.length === 1 ? parseDecimal(values[0]!) : undefined;
  if (decimal !== undefined) return decimal;
  const counter = counterOf(values);
  return counter && pnCounter.value(counter);
}

export function addToDecimal(values: readonly Uint8Array[], by: number): Sum | Failed {
  const current = numberOf(values);
  if (current === undefined) return notACounter();
  const count = current + by;
  if (!Number.isSafeInteger(count)) return outOfRange(by);
  return { kind: "sum", value: encoder.encode(`${count}`), count };
}

/** Merges the values into one PN-Counter. Returns undefined if any of them is not a counter. */
export function counterOf(values: readonly Uint8Array[]): PnCounter | undefined {
  let merged: PnCounter | undefined;
  for (const value of values) {
    const by = parseDecimal(value);
    const counter =
      by === undefined
        ? pnCounter.decode(value)
        : pnCounter.add(pnCounter.empty, { by, writer: initialWriter });
    if (counter === undefined) return undefined;
    merged = merged === undefined ? counter : pnCounter.merge(merged, counter);
  }
  return merged ?? pnCounter.empty;
}

export function notACounter(): Failed {
  const problem = "the key's value is neither a decimal integer nor a PN-Counter";
  return failed("WRONG_TYPE", `${problem}; delete it first, or use another key`);
}

export function outOfRange(by: number): Failed {
  return failed("INVALID_ARGUMENT", `cannot add ${by}: totals must be integers below 2^53`);
}

function parseDecimal(bytes: Uint8Array): number | undefined {
  if (bytes.length > decimalBytesMax) return undefined;
  const text = String.fromCharCode(...bytes);
  const number = Number(text) + 0;
  return /^-?\d+$/.test(text) && Number.isSafeInteger(number) ? number : undefined;
}
