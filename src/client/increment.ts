/**
 * Increments PN-Counters without losing counts. A merge keeps the highest total of each writer, so
 * an increment is lost if the writer adds it to a stale total. The client therefore remembers the
 * totals that it wrote. If a read returns different totals, the client switches to a new writer
 * name.
 */
import { setBounded } from "../core/base/bounded-map.ts";
import { fromSiblings } from "../core/crdt/crdt.ts";
import { type PnCounter, pnCounter } from "../core/crdt/pn-counter.ts";
import { invalidArgument } from "../errors.ts";
import type { Update } from "./update.ts";

/** Maximum PN-Counter keys to remember. An evicted key gets a new writer name on its next use. */
const countersMax = 100_000;

export class Incrementer {
  /** This client's last written PN-Counter entry for each key, least recently used first. */
  readonly #lastWrittenTotals = new Map<
    string,
    { readonly writer: string; readonly totals: string }
  >();

  async add(update: Update, by: number): Promise<number> {
    if (!Number.isSafeInteger(by)) {
      throw invalidArgument(`an increment must be an integer, got ${String(by)}`);
    }
    if (update.isLww || update.hasResolveOption) {
      const problem = "an lww bucket or a resolve option would discard concurrent increments";
      throw invalidArgument(`${problem}; use a counter bucket or no resolver`);
    }
    let counter = pnCounter.empty;
    await update.run((values) => {
      const current = fromSiblings(pnCounter, values);
      if (current === undefined) {
        throw invalidArgument(
          "the key's value is not a PN-Counter; delete it first, or use another key",
        );
      }
      counter = this.#applyIncrement(update.name, current, by);
      return pnCounter.encode(counter);
    });
    return pnCounter.value(counter);
  }

  #applyIncrement(name: string, current: PnCounter, by: number): PnCounter {
    const last = this.#lastWrittenTotals.get(name);
    const isCurrent =
      last !== undefined && last.totals === formatWriterTotals(current, last.writer);
    const writer = isCurrent ? last.writer : newWriterName();
    const counter = pnCounter.add(current, { by, writer });
    const totals = formatWriterTotals(counter, writer);
    setBounded(this.#lastWrittenTotals, name, { writer, totals }, countersMax);
    return counter;
  }
}

function formatWriterTotals({ up, down }: PnCounter, writer: string): string {
  return `${up.get(writer)} ${down.get(writer)}`;
}

function newWriterName(): string {
  return Buffer.from(crypto.getRandomValues(new Uint8Array(9))).toString("base64url");
}
