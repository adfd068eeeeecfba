/** Whether an event is in versions or a context, looked up plainly: not by the code under test. */
import type { CausalContext, Dot, Versions } from "../../src/core/versions/versions.ts";

export function reaches(known: CausalContext | Versions, { actor, counter }: Dot): boolean {
  for (const entry of known.vector) {
    if (entry.counter >= counter && entry.actor === actor) return true;
  }
  for (const dot of known.dots) {
    if (dot.counter === counter && dot.actor === actor) return true;
  }
  if (!("siblings" in known)) return false;
  for (const { dot } of known.siblings) {
    if (dot.counter === counter && dot.actor === actor) return true;
  }
  return false;
}

/** Whether one context has everything that the other has. */
export function contains(greater: CausalContext, lesser: CausalContext): boolean {
  const { vector, dots } = lesser;
  return [...vector, ...dots].every((event) => reaches(greater, event));
}
