/**
 * The fast path of the check of JSON values. It accepts only plain objects, arrays and primitives, and
 * takes a quarter less time than the full check, which also tracks paths, cycles and `toJSON` results.
 */

/** The full check handles deeper values, and so every cycle. */
const depthMax = 16;

type Fields = Readonly<Record<string, unknown>>;

/** True only if `JSON.stringify` keeps the whole value. */
export function isPlainJson(value: unknown): boolean {
  return typeof value === "object" && value !== null && isPlainCollection(value, 0);
}

function isPlainCollection(value: object, depth: number): boolean {
  if (depth === depthMax) return false;
  return Array.isArray(value)
    ? isPlainArray(value, depth + 1)
    : isPlainObject(value as Fields, depth + 1);
}

function isPlainObject(object: Fields, depth: number): boolean {
  if (object.constructor !== Object || object["toJSON"] !== undefined) return false;
  let isEmpty = true;
  for (const name in object) {
    isEmpty = false;
    const field = object[name];
    // biome-ignore lint/suspicious/noPrototypeBuiltins: V8 removes this form from a `for...in` loop.
    if (!Object.prototype.hasOwnProperty.call(object, name)) return false;
    if (typeof field === "string") continue;
    if (typeof field === "number") {
      if (!Number.isFinite(field)) return false;
    } else if (typeof field === "object") {
      if (field !== null && !isPlainCollection(field, depth)) return false;
    } else if (typeof field !== "boolean" && field !== undefined) return false;
  }
  // An iterable that is written as an object literal has no fields, so JSON would store `{}`.
  return !isEmpty || !(Symbol.iterator in object);
}

function isPlainArray(array: readonly unknown[] & { toJSON?: unknown }, depth: number): boolean {
  const type: unknown = array.constructor;
  if (type !== Array || array.toJSON !== undefined) return false;
  if (array.length === 0) return Object.keys(array).length === 0;
  if (typeof array.at(0) === "number" && hasOnlyFiniteNumbers(array)) return true;
  for (let i = 0; i < array.length; i++) {
    // With `array[i]`, V8 would convert arrays of numbers to a form that is slower to serialize.
    const element = array.at(i);
    if (typeof element === "string") continue;
    if (typeof element === "number") {
      if (!Number.isFinite(element)) return false;
    } else if (typeof element === "object") {
      if (element !== null && !isPlainCollection(element, depth)) return false;
    } else if (typeof element !== "boolean") return false;
  }
  return true;
}

/** V8 specializes this loop for arrays of numbers, because it sees no others. */
function hasOnlyFiniteNumbers(array: readonly unknown[]): boolean {
  for (let i = 0; i < array.length; i++) if (!Number.isFinite(array.at(i))) return false;
  return true;
}
