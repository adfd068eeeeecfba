/**
 * `valueEncoding: "structured"`: JSON in which each part that JSON would change is a tagged array
 * that holds devalue's serialization of it. docs/formats/values.md describes the format.
 */

import { Buffer } from "node:buffer";
import { types } from "node:util";
import { defaultStringifyOperations, type StringifyOptions, stringify, unflatten } from "devalue";
import { asBuffer } from "./bytes.ts";

const marker = "$devalue";
/** Encoding and decoding are recursive. The limit ensures that a stored value can be read back. */
const depthMax = 500;
/** Readers return a value that starts with this text as a counter's total. */
const pnCounterPrefix = '{"type":"pn-counter"';

export function encodeStructured(value: unknown): string {
  const text = jsonOf(value, []);
  return text === undefined || text.startsWith(pnCounterPrefix) ? taggedText(value, 0) : text;
}

export function decodeStructured(text: string): unknown {
  const value: unknown = JSON.parse(text);
  // Saves the traversal of plain JSON.
  return text.includes(marker) ? revive(value) : value;
}

/** Returns undefined if an object or array contains itself, which only devalue can represent. */
function jsonOf(value: unknown, ancestors: object[]): string | undefined {
  if (isJsonPrimitive(value)) return JSON.stringify(value);
  const isArray = isJsonArray(value);
  if (!isArray && !isJsonObject(value)) return taggedText(value, ancestors.length);
  if (ancestors.includes(value)) return undefined;
  checkDepth(ancestors.push(value));
  const members: string[] = [];
  for (const [name, member] of isArray ? value.entries() : Object.entries(value)) {
    const text = jsonOf(member, ancestors);
    if (text === undefined) return undefined;
    members.push(isArray ? text : `${JSON.stringify(name)}:${text}`);
  }
  ancestors.pop();
  return isArray ? `[${members.join(",")}]` : `{${members.join(",")}}`;
}

function isJsonPrimitive(value: unknown): boolean {
  if (typeof value === "number") return Number.isFinite(value) && !Object.is(value, -0);
  return typeof value === "string" || typeof value === "boolean" || value === null;
}

/** False for an array with holes, and for one that a reader would take for a tagged array. */
function isJsonArray(value: unknown): value is unknown[] {
  if (!Array.isArray(value) || classOf(value) !== "Array" || isTagged(value)) return false;
  for (let i = 0; i < value.length; i++) if (!(i in value)) return false;
  return true;
}

function isJsonObject(value: unknown): value is object {
  if (typeof value !== "object" || value === null || classOf(value) !== "Object") return false;
  return !Object.getOwnPropertySymbols(value).some((symbol) =>
    Object.prototype.propertyIsEnumerable.call(value, symbol),
  );
}

function isTagged(value: unknown): value is [typeof marker, number | unknown[]] {
  return Array.isArray(value) && value.length === 2 && value[0] === marker;
}

/** Returns a name, because an object from another realm, as in Jest, has other prototypes. */
function classOf(value: object): string {
  const prototype: object | null = Object.getPrototypeOf(value);
  if (prototype === null) return "Object";
  const isOwn = Object.hasOwn(prototype, "constructor");
  return (isOwn && prototype.constructor?.name) || "an unnamed class";
}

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

const stringifyOptions: StringifyOptions = {
  operations: {
    // devalue would store the whole buffer of a view, which may hold unrelated data.
    viewInfo(view: ArrayBufferView) {
      const { buffer } = new Uint8Array(view.buffer, view.byteOffset, view.byteLength).slice();
      const info = defaultStringifyOperations.viewInfo(view);
      return { ...info, buffer, byteOffset: 0, bufferByteLength: buffer.byteLength };
    },
  },
};

function taggedText(value: unknown, depth: number): string {
  checkStorable(value, depth, new Set());
  return `["${marker}",${stringify(value, reducers, stringifyOptions)}]`;
}

const storableClasses =
  /^(Object|Array|Map|Set|Date|RegExp|URL|URLSearchParams|Number|String|Boolean|BigInt|ArrayBuffer|DataView|(Big)?(Int|Uint|Float)\d+(Clamped)?Array)$/;

/** devalue has no depth limit, and would store an instance of a subclass as its built-in base class. */
function checkStorable(value: unknown, depth: number, seen: Set<object>): void {
  if (typeof value === "function" || typeof value === "symbol")
    throw new Error(`a ${typeof value} cannot be stored; remove it from the value`);
  if (typeof value !== "object" || value === null || seen.has(value)) return;
  if (Buffer.isBuffer(value)) return;
  seen.add(value);
  const name = classOf(value);
  if (!storableClasses.test(name) || Object.prototype.toString.call(value) !== `[object ${name}]`)
    throw new Error(`an instance of ${name} cannot be stored; convert it to a plain object`);
  const members = membersOf(value, name);
  if (members === undefined) return;
  checkDepth(depth + 1);
  for (const member of members) checkStorable(member, depth + 1, seen);
}

/** Returns the members in devalue's order, or undefined if the value is not a collection. */
function membersOf(value: object, className: string): Iterable<unknown> | undefined {
  if (types.isMap(value)) return [...value].flat();
  if (types.isSet(value)) return value;
  return className === "Object" || className === "Array" ? Object.values(value) : undefined;
}

function checkDepth(depth: number): void {
  if (depth > depthMax)
    throw new Error(`the value is nested deeper than the limit of ${depthMax} levels; flatten it`);
}

/** Replaces the tagged arrays in a result of `JSON.parse`. */
function revive(value: unknown): unknown {
  if (typeof value !== "object" || value === null) return value;
  if (isTagged(value)) return unflatten(value[1], revivers);
  const members = value as Record<string, unknown>;
  // A member named `__proto__` is an own property here, so the assignment changes no prototype.
  for (const name of Object.keys(members)) members[name] = revive(members[name]);
  return value;
}
