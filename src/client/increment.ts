/**
 * Increments PN-Counters before cluster protocol 3. A merge keeps each writer's highest total, so
 * an increment is lost if the writer adds it to a stale total. The client therefore remembers the
 * totals that it wrote. If a read returns different totals, the client switches to a new writer
 * name.
 */

import { setBounded } from "../core/base/bounded-map.ts";
import { type PnCounter, pnCounter } from "../core/crdt/pn-counter.ts";
import { counterOf, totalsOf } from "../core/updates/counter.ts";
import type { BytesInput } from "./api.ts";
import { counterError } from "./key-errors.ts";

/** Maximum PN-Counter keys to remember. An evicted key gets a new writer name on its next use. */
const countersMax = 100_000;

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
