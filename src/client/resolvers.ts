/** Built-in sibling resolvers. They are pure, so all clients compute the same bytes. */

import { isLaterWrite } from "../core/versions/last-write-wins.ts";
import { decodeJson, fromSiblings } from "./crdt/crdt.ts";
import { pnCounter } from "./crdt/pn-counter.ts";

export interface WrittenValue {
  readonly value: Uint8Array;
  /** When it was written, by the clock of its coordinator. */
  readonly time: number;
  readonly actor: string;
}

/**
 * One value in the place of several. Undefined when one of them is not of the resolver's form: then
 * all of them stay, because dropping what is not understood would lose it.
 */
export type Resolver = (siblings: readonly WrittenValue[]) => Uint8Array | undefined;

/**
 * Last write wins: the value with the newest time, and on a tie that of the greater actor, then the
 * greater bytes. It loses all the others without a word, and which is the last depends on clocks:
 * good for caches, metrics and the like, where the newest is all that matters.
 */
export const lww: Resolver = (siblings) => {
  let last: WrittenValue | undefined;
  for (const sibling of siblings)
    if (last === undefined || isLaterWrite(sibling, last)) last = sibling;
  return last?.value;
};

/** Deeper ones are not looked into, so that nobody can exhaust the stack. */
const depthMax = 64;

const encoder = new TextEncoder();

/**
 * JSON arrays become one with every element of any of them, once, in the order of their JSON text.
 * Nothing that was added is lost; what one side took out comes back if another still had it. Where
 * that matters, an OR-Set (crdt/or-set.ts) is the better value.
 */
const union: Resolver = (siblings) => {
  const elements = new Set<string>();
  for (const { value } of siblings) {
    const array = decodeJson(value);
    if (!Array.isArray(array)) return undefined;
    for (const element of array) {
      const text = canonical(element, depthMax);
      if (text === undefined) return undefined;
      elements.add(text);
    }
  }
  if (siblings.length === 0) return undefined;
  return encoder.encode(`[${[...elements].sort().join()}]`);
};

/** One text for one value: keys sorted. Undefined where JavaScript would change the value. */
function canonical(value: unknown, depth: number): string | undefined {
  if (depth === 0) return undefined;
  if (typeof value === "number" && !isExact(value)) return undefined;
  if (typeof value !== "object" || value === null) return JSON.stringify(value);
  const parts: string[] = [];
  const entries = Object.entries(value);
  if (!Array.isArray(value)) entries.sort(([a], [b]) => (a < b ? -1 : 1));
  for (const [name, element] of entries) {
    const text = canonical(element, depth - 1);
    if (text === undefined) return undefined;
    parts.push(Array.isArray(value) ? text : `${JSON.stringify(name)}:${text}`);
  }
  return Array.isArray(value) ? `[${parts.join()}]` : `{${parts.join()}}`;
}

function isExact(number: number): boolean {
  return Number.isFinite(number) && (Number.isSafeInteger(number) || !Number.isInteger(number));
}

/** PN-Counters (crdt/pn-counter.ts) become their sum: nothing that anybody counted is lost. */
const counter: Resolver = (siblings) => {
  const values = siblings.map(({ value }) => value);
  const merged = fromSiblings(pnCounter, values);
  return merged === undefined || values.length === 0 ? undefined : pnCounter.encode(merged);
};

export const resolvers = { lww, union, counter } as const satisfies Record<string, Resolver>;

export type ResolverName = keyof typeof resolvers;
