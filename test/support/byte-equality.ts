/**
 * Speeds up `toEqual` for byte arrays that are equal. By default, Vitest compares them one element
 * at a time.
 */
import { expect } from "vitest";

expect.addEqualityTesters([
  (a, b) => {
    if (!(a instanceof Uint8Array && b instanceof Uint8Array)) return undefined;
    return a.constructor === b.constructor && Buffer.compare(a, b) === 0 ? true : undefined;
  },
]);
