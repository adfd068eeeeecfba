/** Finds values that JSON does not keep: a Map becomes "{}", NaN "null", and a Date a string. */

import { types } from "node:util";
import { describeType } from "./text.ts";
import { warnOnce } from "./warnings.ts";

/**
 * A traversal adds up to 15% to `JSON.stringify`. After the first long values, only a sample is traversed,
 * and those that contain "{}", as every Set and Map does. The interval is prime, to cover periodic writes.
 */
const longTextLengthMin = 256;
const longValuesBeforeSampling = 1_000;
const sampleInterval = 31;
let longValueCount = 0;

/** Checks only the value itself. A program may not need a nested value, so that causes a warning. */
export function rejectLossyJson(value: unknown): void {
  if (typeof value === "number" && !Number.isFinite(value)) {
    throw new Error(`JSON cannot represent ${value}`);
  }
  if (typeof value !== "object" || value === null) return;
  // Saves four native calls for most values.
  if (value.constructor === Object || Array.isArray(value)) return;
  if (ArrayBuffer.isView(value) || types.isAnyArrayBuffer(value)) {
    throw new Error('JSON cannot represent bytes; pass valueEncoding "view" or "structured"');
  }
  if (types.isPromise(value)) throw new Error("JSON cannot represent Promise; await it first");
  if ((types.isMap(value) || types.isSet(value)) && !("toJSON" in value)) {
    throw new Error(
      `JSON cannot represent ${describeType(value)}; convert it to an array, or use valueEncoding "structured"`,
    );
  }
}

/**
 * Warns once per type. `text` is the result of `JSON.stringify`. A replacer function would
 * save this traversal, but disables V8's fast path.
 */
export function warnAboutLossyJson(value: unknown, text: unknown): void {
  if (typeof text === "string" && text.length >= longTextLengthMin) {
    longValueCount += 1;
    const isSampled =
      longValueCount <= longValuesBeforeSampling || longValueCount % sampleInterval === 0;
    if (!isSampled && !text.includes("{}")) return;
  }
  try {
    visit(value);
  } catch {
    // A getter that throws on its second call must not fail the write.
  }
}

function visit(value: unknown): void {
  if (typeof value === "object") {
    if (value !== null) visitObject(value as Record<string, unknown>);
  } else if (typeof value === "number" && !Number.isFinite(value)) warn(`${value}`);
}

function visitObject(value: Record<string, unknown>): void {
  if (typeof value["toJSON"] === "function") {
    // Any other `toJSON` is the program's own conversion.
    if (types.isDate(value)) warn(Number.isNaN(value.getTime()) ? "an invalid Date" : "Date");
    else if (types.isUint8Array(value)) warn("Buffer");
    else if (value instanceof URL) warn("URL");
  } else if (Array.isArray(value)) {
    for (let i = 0; i < value.length; i++) visit(value[i]);
  } else if (value.constructor === Object) {
    for (const name in value) visit(value[name]);
  } else if (hasHiddenContent(value)) warn(describeType(value));
  else for (const field of Object.values(value)) visit(field);
}

/** True for collections, errors, and built-in objects without fields, such as a RegExp or a Promise. */
function hasHiddenContent(value: object): boolean {
  const tag = Object.prototype.toString.call(value);
  if (tag === "[object Object]" || types.isBoxedPrimitive(value)) return false;
  return Symbol.iterator in value || tag === "[object Error]" || Object.keys(value).length === 0;
}

function warn(type: string): void {
  const problem = `a JSON value contains ${type}, which JSON cannot represent, so reads will return another type`;
  const remedy =
    'convert it, or use valueEncoding "structured" (in the Level adapter, a custom encoding)';
  warnOnce("EVERWRITE_LOSSY_JSON", `${problem}; ${remedy}`, type);
}
