/**
 * `valueEncoding: "structured"`: JSON in which each part that JSON would change is a tagged array
 * that holds devalue's serialization of it. docs/formats/values.md describes the format.
 *
 * Only references inside one tagged array can point to the same object. A top-level field that
 * reaches an object twice is therefore tagged whole. If two fields reach the same object, the whole
 * value is tagged. Any other object stays a JSON object, whose fields `patch` can replace.
 */

import { types } from "node:util";
import { flattenGraph, isPlainArray, isPlainObject, unflattenGraph } from "./value-graph.ts";

const marker = "$devalue";
/** A deeper part is tagged whole, because encoding and decoding of the JSON form are recursive. */
const jsonDepthMax = 500;
/** Readers return a value that starts with this text as a counter's total. */
const pnCounterPrefix = '{"type":"pn-counter"';

/** The objects that a text holds. An object maps to true if it is a Date outside any collection. */
type Reached = Map<object, boolean>;

/** Throws an error that names the path of a part that cannot be stored. */
export function encodeStructured(value: unknown): string {
  const text = isPlainObject(value) ? objectText(value) : jsonText(value, [], new Map());
  return text === undefined || text.startsWith(pnCounterPrefix) ? taggedText(value, []).text : text;
}

/** Returns the text of each field, or undefined if two fields, or a field and `object`, share an object. */
export function encodeStructuredFields(object: object): Map<string, string> | undefined {
  const fields = new Map<string, string>();
  const reached: Reached = new Map([[object, false]]);
  for (const [name, value] of Object.entries(object)) {
    if (isJsonPrimitive(value)) {
      fields.set(name, JSON.stringify(value));
      continue;
    }
    const ofField: Reached = new Map();
    let text = jsonText(value, [name], ofField);
    if (text === undefined) {
      const tagged = taggedText(value, [name]);
      for (const member of tagged.objects) ofField.set(member, false);
      text = tagged.text;
    }
    for (const [member, isDate] of ofField) if (!addOnce(reached, member, isDate)) return undefined;
    fields.set(name, text);
  }
  return fields;
}

export function isStorableAsStructured(value: unknown): boolean {
  try {
    encodeStructured(value);
    return true;
  } catch {
    return false;
  }
}

export function decodeStructured(text: string): unknown {
  const value: unknown = JSON.parse(text);
  // Saves the traversal of plain JSON.
  return text.includes(marker) ? revive(value) : value;
}

export function isTaggedArray(value: unknown): value is [typeof marker, number | unknown[]] {
  return Array.isArray(value) && value.length === 2 && value[0] === marker;
}

/** A quote inside a JSON string is escaped, so this pattern matches no part of a string. */
const taggedArrayStart = /\[\s*"\$devalue"\s*,\s*[[-]/;
const spreadTaggedArrayPrefix = `{"0":"${marker}","1":[`;

/** True if a JSON text has a tagged array at any depth. */
export function hasTaggedArray(json: string): boolean {
  return json.includes(marker) && taggedArrayStart.test(json);
}

/** True for the JSON of `{ ...taggedArray, more }`. `JSON.stringify` writes integer names first. */
export function isSpreadTaggedArray(json: string): boolean {
  return json.startsWith(spreadTaggedArrayPrefix);
}

function objectText(object: object): string | undefined {
  const fields = encodeStructuredFields(object);
  if (fields === undefined) return undefined;
  return `{${Array.from(fields, ([name, text]) => `${JSON.stringify(name)}:${text}`).join(",")}}`;
}

/** Returns undefined if the value reaches an object twice, or is too deep. */
function jsonText(value: unknown, path: (string | number)[], reached: Reached): string | undefined {
  if (isJsonPrimitive(value)) return JSON.stringify(value);
  const isArray = isJsonArray(value);
  if (!isArray && !isPlainObject(value)) {
    const { text, objects } = taggedText(value, path);
    return objects.every((each) => addOnce(reached, each, types.isDate(value))) ? text : undefined;
  }
  if (path.length === jsonDepthMax || !addOnce(reached, value, false)) return undefined;
  const members: string[] = [];
  for (const [name, member] of isArray ? value.entries() : Object.entries(value)) {
    path.push(name);
    const text = jsonText(member, path, reached);
    if (text === undefined) return undefined;
    path.pop();
    members.push(isArray ? text : `${JSON.stringify(name)}:${text}`);
  }
  return isArray ? `[${members.join(",")}]` : `{${members.join(",")}}`;
}

/**
 * Returns false if the object was reached before. A Date may repeat outside collections, and is then
 * stored twice, so that `{ createdAt: now, updatedAt: now }` stays a JSON object.
 */
function addOnce(reached: Reached, object: object, isDate: boolean): boolean {
  const wasDate = reached.get(object);
  if (wasDate !== undefined) return wasDate && isDate;
  reached.set(object, isDate);
  return true;
}

function isJsonPrimitive(value: unknown): boolean {
  if (typeof value === "number") return Number.isFinite(value) && !Object.is(value, -0);
  return typeof value === "string" || typeof value === "boolean" || value === null;
}

/** False for an array with holes, and for one that a reader would take for a tagged array. */
function isJsonArray(value: unknown): value is unknown[] {
  if (!isPlainArray(value) || isTaggedArray(value)) return false;
  for (let i = 0; i < value.length; i++) if (!(i in value)) return false;
  return true;
}

function taggedText(value: unknown, path: readonly (string | number)[]) {
  const { text, objects } = flattenGraph(value, path);
  return { text: `["${marker}",${text}]`, objects };
}

/** Replaces the tagged arrays in a result of `JSON.parse`. */
function revive(value: unknown): unknown {
  if (typeof value !== "object" || value === null) return value;
  if (isTaggedArray(value)) return unflattenGraph(value[1]);
  const members = value as Record<string, unknown>;
  // A member named `__proto__` is an own property here, so the assignment changes no prototype.
  for (const name of Object.keys(members)) members[name] = revive(members[name]);
  return value;
}
