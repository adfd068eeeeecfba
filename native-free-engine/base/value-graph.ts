/**
 * Converts a graph of values to and from devalue's entries, which keep cycles and shared references.
 *
 * devalue follows references recursively, so a linked list of a few thousand objects would overflow the
 * stack. This module therefore passes it a flat list of the graph's *collections*: its objects, arrays,
 * Maps and Sets. The list has each collection twice. The first occurrence is empty, and is the target of
 * all references. The second one has the members. Afterwards, the members are moved into the first.
 */

import { Buffer } from "node:buffer";
import { types } from "node:util";
import { defaultStringifyOperations, stringify, unflatten } from "devalue";
import { asBuffer } from "./bytes.ts";
import { atPath, pathStep } from "./value-path.ts";

type Collection = Record<string, unknown> | unknown[] | Map<unknown, unknown> | Set<unknown>;

/** devalue would return a Buffer as a Uint8Array. */
const reducers = {
  Buffer: (value: unknown) => Buffer.isBuffer(value) && new Uint8Array(value),
};
const revivers = {
  Buffer(bytes: unknown): Buffer {
    if (types.isUint8Array(bytes)) return asBuffer(bytes);
    throw new Error("a Buffer must contain a Uint8Array");
  },
};

/** devalue would store the whole buffer of a view, which may hold unrelated data. */
function viewInfo(view: ArrayBufferView) {
  const { buffer } = new Uint8Array(view.buffer, view.byteOffset, view.byteLength).slice();
  const info = defaultStringifyOperations.viewInfo(view);
  return { ...info, buffer, byteOffset: 0, bufferByteLength: buffer.byteLength };
}

/**
 * Returns devalue's text for `root`, and the objects that it holds. Throws for a part that cannot be
 * stored. `rootPath` is the path of `root` in the caller's value.
 */
export function flattenGraph(
  root: unknown,
  rootPath: readonly (string | number)[],
): { readonly text: string; readonly objects: readonly object[] } {
  const { values, objects, copies } = listGraph(root, rootPath);
  // With at most one collection, there is no recursion to avoid. That saves rewriting the entries.
  const isFlat = copies.size <= 1;
  const start = isFlat ? (copies.get(root) ?? root) : [...values, ...copies.values()];
  // The root must have index 0, which devalue gives to the value that it starts with.
  const identify = (value: unknown) => (value === start ? root : value);
  const options = { operations: { viewInfo, identify } };
  if (isFlat) return { text: stringify(start, reducers, options), objects };
  const Empty = (value: unknown) => copies.has(value) && value;
  const text = stringify(start, { ...reducers, Empty }, options);
  const entries: unknown[] = JSON.parse(text);
  const indexes = entries[0] as number[];
  // The copies refer only to earlier values, so they are the last entries.
  const members = entries.splice(-copies.size);
  let next = 0;
  values.forEach((value, i) => {
    if (copies.has(value)) entries[indexes[i]!] = members[next++];
  });
  return { text: JSON.stringify(entries), objects };
}

/** Lists the values in breadth-first order, and makes a shallow copy of each collection. */
function listGraph(root: unknown, rootPath: readonly (string | number)[]) {
  const values = [root];
  /** The collection in which each object was first found. */
  const parents = new Map<unknown, unknown>();
  const copies = new Map<unknown, Collection>();
  const objects: object[] = [];
  if (isReference(root)) parents.set(root, undefined);
  for (const value of values) {
    if (!isReference(value)) continue;
    const refusal = refusalOf(value);
    if (refusal !== undefined) {
      const steps: string[] = [];
      for (let child: unknown = value; child !== root; child = parents.get(child))
        steps.push(stepTo(child, copies.get(parents.get(child))!));
      const path = atPath([...rootPath.map(pathStep), ...steps.reverse()]);
      throw new Error(`${refusal.subject} cannot be stored${path}; ${refusal.remedy}`);
    }
    objects.push(value as object);
    const copy = copyOf(value as object);
    if (copy === undefined) continue;
    copies.set(value, copy);
    for (const member of membersOf(copy)) {
      if (parents.has(member)) continue;
      if (isReference(member)) parents.set(member, value);
      values.push(member);
    }
  }
  return { values, objects, copies };
}

function isReference(value: unknown): boolean {
  if (typeof value === "object") return value !== null;
  return typeof value === "function" || typeof value === "symbol";
}

/** Returns undefined unless the value is a collection. */
function copyOf(value: object): Collection | undefined {
  if (types.isMap(value)) return new Map(value);
  if (types.isSet(value)) return new Set(value);
  if (Array.isArray(value)) return Object.assign([], value, { length: value.length });
  if (!isPlainObject(value)) return undefined;
  return Object.assign(Object.getPrototypeOf(value) === null ? Object.create(null) : {}, value);
}

function membersOf(collection: Collection): Iterable<unknown> {
  if (collection instanceof Map) return keysAndValues(collection);
  return collection instanceof Set ? collection : Object.values(collection);
}

function* keysAndValues(map: Map<unknown, unknown>): Iterable<unknown> {
  for (const [key, value] of map) {
    yield key;
    yield value;
  }
}

function stepTo(member: unknown, collection: Collection): string {
  if (collection instanceof Set) return `.values()[${[...collection].indexOf(member)}]`;
  if (collection instanceof Map) {
    const index = [...collection].findIndex((entry) => entry.includes(member));
    const key = [...collection.keys()][index];
    if (key === member) return `.keys()[${index}]`;
    const isShort = (typeof key === "string" || typeof key === "number") && `${key}`.length <= 64;
    return isShort ? `.get(${JSON.stringify(key)})` : `.values()[${index}]`;
  }
  const [name] = Object.entries(collection).find(([, value]) => value === member)!;
  return pathStep(Array.isArray(collection) ? Number(name) : name);
}

const classesWithoutFields = /^(Map|Set|Date|RegExp|URL|URLSearchParams|ArrayBuffer|DataView)$/;
const otherClasses = /^(Number|String|Boolean|BigInt|(Big)?(Int|Uint|Float)\d+(Clamped)?Array)$/;
const temporalClasses =
  /^Temporal\.(Duration|Instant|ZonedDateTime|Plain(Date|Time|DateTime|MonthDay|YearMonth))$/;

/** devalue would store an instance of a subclass as its built-in base class, and drop its fields. */
function refusalOf(value: unknown): { subject: string; remedy: string } | undefined {
  if (typeof value !== "object" || value === null)
    return { subject: `a ${typeof value}`, remedy: "remove it from the value" };
  if (Buffer.isBuffer(value) || isPlainArray(value)) return undefined;
  if (isPlainObject(value)) {
    if (!Object.hasOwn(value, "__proto__")) return undefined;
    return { subject: "an object with a field named __proto__", remedy: "use a Map" };
  }
  const tag = Object.prototype.toString.call(value).slice(8, -1);
  if (temporalClasses.test(tag)) {
    // Reading it back needs the global.
    if ("Temporal" in globalThis) return undefined;
    return { subject: `a ${tag} of a polyfill`, remedy: "convert it to a string" };
  }
  const remedy = "convert it to a plain object";
  // A fake clock replaces Date with a subclass.
  const name = types.isDate(value) ? "Date" : classOf(value);
  if (name === tag && otherClasses.test(name)) return undefined;
  if (name === tag && classesWithoutFields.test(name)) {
    const field = Object.keys(value).find((key) => key !== "constructor");
    if (field === undefined) return undefined;
    return { subject: `a ${name} with the property ${JSON.stringify(field)}`, remedy };
  }
  if (name === "Object") return { subject: "an object with symbolic keys", remedy: "remove them" };
  if (name === "Array") return { subject: "an array with named properties", remedy };
  return { subject: `an instance of ${name}`, remedy };
}

/** True for an object that has only string keys, and inherits nothing except from `Object.prototype`. */
export function isPlainObject(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null || classOf(value) !== "Object") return false;
  return !Object.getOwnPropertySymbols(value).some((symbol) =>
    Object.prototype.propertyIsEnumerable.call(value, symbol),
  );
}

/** True for an array that has only elements, and is not of a subclass. */
export function isPlainArray(value: unknown): value is unknown[] {
  if (!Array.isArray(value) || classOf(value) !== "Array") return false;
  // Indexes are listed before names.
  const last = Object.keys(value).at(-1);
  return last === undefined || (/^(0|[1-9]\d*)$/.test(last) && Number(last) < value.length);
}

/**
 * Returns a name, because an object from another realm, as in Jest, has other prototypes. Skips empty
 * prototypes, which query string and cookie parsers give their results.
 */
function classOf(value: object): string {
  let prototype: object | null = Object.getPrototypeOf(value);
  while (prototype !== null && !Object.hasOwn(prototype, "constructor")) {
    if (Reflect.ownKeys(prototype).length > 0) return "an unnamed class";
    prototype = Object.getPrototypeOf(prototype);
  }
  return prototype === null ? "Object" : prototype.constructor?.name || "an unnamed class";
}

/** devalue's recursion is at most as deep as the number of entries. */
const directEntriesMax = 500;
const sparseArray = -7;

/** Returns the value of parsed entries. Throws if they are invalid. */
export function unflattenGraph(entries: number | unknown[]): unknown {
  const isLong = Array.isArray(entries) && entries.length > directEntriesMax;
  const emptyRoot = isLong ? emptyEntryFor(entries[0]) : undefined;
  if (!isLong || emptyRoot === undefined) return unflatten(entries, revivers);
  const flat = [...entries];
  const list: number[] = [];
  entries.forEach((entry, index) => {
    const empty = emptyEntryFor(entry);
    if (empty === undefined) return;
    flat[index] = empty;
    list.push(index, flat.push(entry) - 1);
  });
  // devalue starts at entry 0, so that entry leads to the list, and is revived as the empty root.
  flat[0] = ["Root", flat.push(list) - 1];
  const root: unknown = unflatten([emptyRoot]);
  let pairs: Collection[] = [];
  const Root = (revivedList: Collection[]) => {
    pairs = revivedList;
    return root;
  };
  unflatten(flat, { ...revivers, Root });
  for (let i = 0; i < pairs.length; i += 2) moveMembers(pairs[i + 1]!, pairs[i]!);
  return root;
}

/** Returns undefined unless the entry is a collection. */
function emptyEntryFor(entry: unknown): object | undefined {
  if (!Array.isArray(entry)) return typeof entry === "object" && entry !== null ? {} : undefined;
  const [type, length] = entry;
  if (type === sparseArray) return [type, length];
  if (typeof type !== "string") return [];
  return type === "Map" || type === "Set" || type === "null" ? [type] : undefined;
}

function moveMembers(from: Collection, to: Collection): void {
  if (from instanceof Map && to instanceof Map) for (const [key, value] of from) to.set(key, value);
  else if (from instanceof Set && to instanceof Set) for (const member of from) to.add(member);
  else Object.assign(to, from, Array.isArray(from) && { length: from.length });
}
