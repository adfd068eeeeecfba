/**
 * Last write wins: the value with the newest time, and on a tie that of the greater actor, then the
 * greater bytes. It loses all the others without a word, and which is the last depends on clocks:
 * good for caches, metrics and the like, where the newest is all that matters.
 */
import { isLater } from "../../core/versions/last-write-wins.ts";
import type { Resolver, WrittenValue } from "./sibling.ts";

export const lww: Resolver = (siblings) => {
  let last: WrittenValue | undefined;
  for (const sibling of siblings) if (last === undefined || isLater(sibling, last)) last = sibling;
  return last?.value;
};
