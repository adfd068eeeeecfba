/** A fast path for `toEqual` on equal byte arrays, which Vitest compares one element at a time. */
import { expect } from "vitest";

expect.addEqualityTesters([
  (a, b) => {
    if (!(a instanceof Uint8Array && b instanceof Uint8Array)) return undefined;
    return a.constructor === b.constructor && Buffer.compare(a, b) === 0 ? true : undefined;
  },
]);
