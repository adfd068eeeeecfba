/** The client's part of `increment`: combining waiting calls, and counting in older clusters. */

import { setBounded } from "../core/base/bounded-map.ts";
import { type PnCounter, pnCounter } from "../core/crdt/pn-counter.ts";
import { counterOf, totalsOf } from "../core/updates/counter.ts";
import type { BytesInput } from "./api.ts";
import type { Outcome } from "./degraded.ts";
import { counterError } from "./key-errors.ts";
import type { Combiner } from "./update-batch.ts";

/** Maximum PN-Counter keys to remember. An evicted key gets a new writer name on its next use. */
const countersMax = 100_000;

/** A larger increment is sent alone, so that its overflow fails no other call. */
const combinedByMax = 2 ** 32;
/** Bounds the sum of the absolute increments, so that every partial sum is a safe integer. */
const combinedMagnitudeMax = 2 ** 52;

/** Writes the sum of the increments, and derives the total of each call from the last one. */
export const incrementCombiner: Combiner<number, Outcome<number>> = {
  shareOf: (by) =>
    Math.abs(by) > combinedByMax ? Number.POSITIVE_INFINITY : Math.abs(by) / combinedMagnitudeMax,
  async write(update, increments, entry) {
    let later = increments.reduce((sum, by) => sum + by, 0);
    const { value: total, degraded } = await update.increment(entry, later);
    return increments.map((by) => {
      later -= by;
      return { status: "fulfilled", value: { value: total - later, degraded } };
    });
  },
};

/**
 * Increments PN-Counters before cluster protocol 3. A merge keeps each writer's highest total, so
 * an increment is lost if the writer adds it to a stale total. The client therefore remembers the
 * totals that it wrote. If a read returns different totals, the client switches to a new writer
 * name.
 */
export class Incrementer {
  /** This client's last written PN-Counter entry for each key, least recently used first. */
  readonly #lastWrittenTotals = new Map<
    string,
    { readonly writer: string; readonly totals: string }
  >();

  /** Merges the values of the key `name`, and adds `by` under this client's writer name. Errors show `key`. */
  add(name: string, values: readonly Uint8Array[], by: number, key: BytesInput = name): PnCounter {
    const current = counterOf(values);
    if (current === undefined) throw counterError(key, values);
    const last = this.#lastWrittenTotals.get(name);
    const isCurrent = last !== undefined && last.totals === totalsOf(current, last.writer);
    const writer = isCurrent ? last.writer : newWriterName();
    const counter = pnCounter.add(current, { by, writer });
    const totals = totalsOf(counter, writer);
    setBounded(this.#lastWrittenTotals, name, { writer, totals }, countersMax);
    return counter;
  }
}

function newWriterName(): string {
  return Buffer.from(crypto.getRandomValues(new Uint8Array(9))).toString("base64url");
}
