/** The JSON objects of `patch`. A field keeps the text that it was sent with, so large numbers stay exact. */
import { type Failed, failed } from "../base/failure.ts";
import { fieldsMax, siblingSetBytesMax, valueBytesMax } from "../base/limits.ts";
import { decodeJson } from "../crdt/crdt.ts";
import { pnCounter } from "../crdt/pn-counter.ts";
import { hasCrdtPrefix, hasPnCounterPrefix } from "../crdt/prefixes.ts";

/** The JSON text of each field, by name. A name is canonical JSON text without its quotes. */
export type Fields = ReadonlyMap<string, Uint8Array>;

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const [quote, backslash, comma, colon] = [0x22, 0x5c, 0x2c, 0x3a];
const [openBrace, closeBrace, openBracket, closeBracket] = [0x7b, 0x7d, 0x5b, 0x5d];
const space = 0x20;
/** Saves each patch of a batch the parse of the object that the previous one produced or read. */
const parsed = new WeakMap<Uint8Array, Fields | undefined>();

/** Applies a patch to the value of a consistent key. Removals leave an absent key absent. */
export function patchValue(
  value: Uint8Array | undefined,
  text: Uint8Array,
): { readonly kind: "patched"; readonly value: Uint8Array | undefined } | Failed {
  const patch = splitObject(text);
  if (patch === undefined) return invalidPatch();
  const before = value === undefined ? new Map() : objectOf(value);
  if (before === undefined) return notAnObject();
  const after = withPatch(before, patch);
  const refusal = checkGrowth(before, after);
  if (refusal !== undefined) return refusal;
  if (value === undefined && after.size === 0) return { kind: "patched", value };
  const patched = joinObject(after);
  parsed.set(patched, after);
  return { kind: "patched", value: patched };
}

export function withPatch(fields: Fields, patch: Fields): Fields {
  const patched = new Map(fields);
  for (const [name, value] of patch) {
    if (isNull(value)) patched.delete(name);
    else patched.set(name, value);
  }
  return patched;
}

/** Only `null` begins with this letter. */
export function isNull(json: Uint8Array): boolean {
  return json[0] === 0x6e;
}

/** A merge can exceed the limits, so a patch that adds nothing is always allowed. */
export function checkGrowth(before: Fields, after: Fields): Failed | undefined {
  const remedy = "remove fields, or split the object across several keys";
  if (after.size > fieldsMax && after.size > before.size) {
    const problem = `the object would have ${after.size} fields, over the limit of ${fieldsMax}`;
    return failed("VALUE_TOO_LARGE", `${problem}; ${remedy}`);
  }
  const bytes = objectBytesOf(after);
  if (bytes <= valueBytesMax || bytes <= objectBytesOf(before)) return undefined;
  const problem = `the object would have ${bytes} bytes, over the limit of ${valueBytesMax}`;
  return failed("VALUE_TOO_LARGE", `${problem}; ${remedy}`);
}

export function invalidPatch(): Failed {
  const problem = "the patch is not a JSON object, or is nested too deeply";
  return failed("INVALID_ARGUMENT", `${problem}; send an object such as {"pen": 2, "book": null}`);
}

export function notAnObject(): Failed {
  const problem = "the key's value is not a JSON object";
  return failed("WRONG_TYPE", `${problem}; delete it first, or use another key`);
}

/** Returns the fields of a stored value, or undefined if it is no object, or a counter or CRDT. */
export function objectOf(value: Uint8Array): Fields | undefined {
  if (!parsed.has(value)) parsed.set(value, isCrdt(value) ? undefined : splitObject(value));
  return parsed.get(value);
}

/** A merge can take an object over the limit on values, and a restore must write it back. */
export function isMergedObject(value: Uint8Array): boolean {
  const isLarge = value.length > valueBytesMax && value.length < siblingSetBytesMax;
  return isLarge && objectOf(value) !== undefined;
}

/** With its sorted names, a patched object can begin as a counter does, but not as a set does. */
function isCrdt(value: Uint8Array): boolean {
  return hasPnCounterPrefix(value) ? pnCounter.decode(value) !== undefined : hasCrdtPrefix(value);
}

/** Returns undefined unless the bytes are a JSON object. Of equal names, the last one counts. */
export function splitObject(bytes: Uint8Array): Fields | undefined {
  let at = bytes.findIndex((byte) => byte > space);
  if (bytes[at] !== openBrace || decodeJson(bytes) === undefined) return undefined;
  const fields = new Map<string, Uint8Array>();
  let name: string | undefined;
  let start = ++at;
  for (let depth = 0; depth >= 0; at++) {
    const byte = bytes[at]!;
    if (byte === quote) {
      while (bytes[++at] !== quote) if (bytes[at] === backslash) at++;
    } else if (byte === openBrace || byte === openBracket) depth++;
    else if (depth > 0) depth -= Number(byte === closeBrace || byte === closeBracket);
    else if (byte === colon || byte === comma || byte === closeBrace) {
      const text = trim(bytes, start, at);
      if (byte === colon) name = JSON.stringify(JSON.parse(decoder.decode(text))).slice(1, -1);
      else if (name !== undefined) fields.set(name, text);
      if (byte === closeBrace) break;
      start = at + 1;
    }
  }
  return fields;
}

/** Sorts the names, so that equal objects have equal bytes. */
export function joinObject(fields: Fields): Uint8Array {
  const bytes = new Uint8Array(objectBytesOf(fields));
  let at = 0;
  for (const name of [...fields.keys()].sort()) {
    bytes[at++] = comma;
    at += encoder.encodeInto(`"${name}":`, bytes.subarray(at)).written;
    const value = fields.get(name)!;
    bytes.set(value, at);
    at += value.length;
  }
  bytes[0] = openBrace;
  bytes[bytes.length - 1] = closeBrace;
  return bytes;
}

function objectBytesOf(fields: Fields): number {
  let bytes = 1;
  for (const [name, value] of fields) bytes += utf8BytesOf(name) + value.length + 4;
  return Math.max(2, bytes);
}

/** A canonical name has no unpaired surrogate, and each half of a pair takes two bytes. */
function utf8BytesOf(name: string): number {
  let bytes = name.length;
  for (let i = 0; i < name.length; i++) {
    const code = name.charCodeAt(i);
    if (code >= 0x80) bytes += code < 0x800 || (code & 0xf800) === 0xd800 ? 1 : 2;
  }
  return bytes;
}

function trim(bytes: Uint8Array, from: number, to: number): Uint8Array {
  let [start, end] = [from, to];
  while (start < end && bytes[start]! <= space) start++;
  while (start < end && bytes[end - 1]! <= space) end--;
  return bytes.subarray(start, end);
}
