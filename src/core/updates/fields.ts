/**
 * Patched objects in ordinary buckets. Each field is a sibling with a name, so the merge of siblings
 * is that of an observed-remove map, and a removed field leaves nothing.
 *
 * Reads lay the fields over each plain value that is an object. A field of such a value is removed by
 * a `removal` sibling, which names the values that it saw, and hides the field only in those.
 */
import type { Failed } from "../base/failure.ts";
import type { Millis } from "../base/ids.ts";
import { deadlineMsMax } from "../base/limits.ts";
import { isLaterSibling } from "../versions/last-write-wins.ts";
import type { Operation } from "../versions/operations.ts";
import { holdsValue, isField } from "../versions/sibling.ts";
import type { Sibling } from "../versions/versions.ts";
import {
  checkGrowth,
  type Fields,
  invalidPatch,
  isNull,
  joinObject,
  notAnObject,
  objectOf,
  splitObject,
  withPatch,
} from "./patch.ts";

/** Creates the sibling of a field, with the patch's ID and expiry, and a time after `after`. */
export type NewField = (
  field: string,
  value: Uint8Array,
  role: "removal" | undefined,
  after: Millis,
) => Sibling;

/** One value of a key, with the sibling that stands for it. */
interface Overlay {
  readonly sibling: Sibling;
  /** Undefined if the value is no object. */
  readonly fields: Fields | undefined;
}

const encoder = new TextEncoder();
const decoder = new TextDecoder();
const noFields: Fields = new Map();

/** Returns the values that clients see, as siblings without names. */
export function withFieldsApplied(siblings: readonly Sibling[]): Sibling[] {
  const latest = siblings.reduce(
    (time, one) => (isField(one) ? Math.max(time, one.time) : time),
    0,
  );
  return overlaysOf(siblings).map(({ sibling, fields }) => {
    if (fields === undefined) return sibling;
    const { dot, operation, time, expiresAt } = sibling;
    return { dot, operation, time: Math.max(time, latest), expiresAt, value: joinObject(fields) };
  });
}

/** Returns the unexpired siblings after a patch. */
export function patchSiblings(
  siblings: readonly Sibling[],
  text: Uint8Array,
  operation: Operation,
  newField: NewField,
): { readonly kind: "patched"; readonly siblings: Sibling[] } | Failed {
  const patch = splitObject(text);
  if (patch === undefined) return invalidPatch();
  const overlays = overlaysOf(siblings);
  const objects = overlays.flatMap(({ fields }) => fields ?? []);
  if (objects.length === 0 && overlays.length > 0) return notAnObject();
  for (const before of objects.length > 0 ? objects : [noFields]) {
    const refusal = checkGrowth(before, withPatch(before, patch));
    if (refusal !== undefined) return refusal;
  }
  const plain = siblings.filter(isPlain);
  const patched: Sibling[] = [];
  const rivalTimes = new Map<string, Millis>();
  for (const one of siblings) {
    const { field } = one;
    const value = field === undefined ? undefined : patch.get(field);
    if (one.role === "removal") {
      // Another attempt of the removal may supersede this patch, so the removal must still hide the old field.
      const isReplaced = value !== undefined && isNull(value) && !mayBeSupersededBy(operation, one);
      if (!isReplaced && plain.some((other) => hides(one, other))) patched.push(one);
    } else if (value === undefined) patched.push(one);
    else if (!isNull(value) && mayBeSupersededBy(operation, one)) {
      patched.push(one);
      rivalTimes.set(field!, Math.max(one.time, rivalTimes.get(field!) ?? 0));
    }
  }
  for (const [name, value] of patch) {
    if (!isNull(value)) {
      patched.push(newField(name, value, undefined, rivalTimes.get(name) ?? 0));
      continue;
    }
    const seen = plain.filter((one) => objectOf(one.value)?.has(name));
    if (seen.length > 0)
      patched.push(newField(name, encoder.encode(seen.flatMap(namesOf).join()), "removal", 0));
  }
  return { kind: "patched", siblings: patched };
}

/**
 * Whether another attempt of the sibling's patch may have superseded an earlier attempt of this one.
 * If this attempt superseded the sibling in turn, both values would be lost. It outranks it instead.
 */
function mayBeSupersededBy({ at, retried }: Operation, sibling: Sibling): boolean {
  const { operation } = sibling;
  // A first attempt can arrive late, after the retry of the other patch.
  if (operation === undefined || !(retried || operation.retried)) return false;
  return operation.at >= at - deadlineMsMax;
}

function overlaysOf(siblings: readonly Sibling[]): Overlay[] {
  const winners = new Map<string, Sibling>();
  const removals: Sibling[] = [];
  let latest: Sibling | undefined;
  for (const one of siblings) {
    if (one.field === undefined) continue;
    if (one.role === "removal") {
      removals.push(one);
      continue;
    }
    const rival = winners.get(one.field);
    if (rival === undefined || isLaterField(one, rival)) winners.set(one.field, one);
    if (latest === undefined || isLaterField(one, latest)) latest = one;
  }
  const layOver = (object: Fields, plain: Sibling | undefined): Fields => {
    const fields = new Map(object);
    for (const one of removals) if (plain && hides(one, plain)) fields.delete(one.field!);
    for (const [name, { value }] of winners) fields.set(name, value);
    return fields;
  };
  const overlays = siblings.filter(isPlain).map((sibling): Overlay => {
    const object = objectOf(sibling.value);
    return { sibling, fields: object && layOver(object, sibling) };
  });
  if (latest === undefined || overlays.some(({ fields }) => fields !== undefined)) return overlays;
  return [...overlays, { sibling: latest, fields: layOver(noFields, undefined) }];
}

/** One node can write a field twice in a millisecond. */
function isLaterField(a: Sibling, b: Sibling): boolean {
  const isTie = a.time === b.time && a.dot.actor === b.dot.actor;
  return isTie ? a.dot.counter > b.dot.counter : isLaterSibling(a, b);
}

/** Whether `sibling` is a field that was written or removed after the plain `value` was stored. */
export function isPatchOf(sibling: Sibling, value: Sibling): boolean {
  if (!isField(sibling) || !isPlain(value)) return false;
  return sibling.role === "removal" ? hides(sibling, value) : sibling.time >= value.time;
}

function isPlain(sibling: Sibling): boolean {
  return !isField(sibling) && holdsValue(sibling);
}

function hides(removal: Sibling, plain: Sibling): boolean {
  const named = decoder.decode(removal.value).split(",");
  return namesOf(plain).some((name) => named.includes(name));
}

/** A merge may replace a value by another attempt of its write, and tombstone GC removes the ID. */
function namesOf({ dot, operation }: Sibling): string[] {
  const name = `${dot.actor}:${dot.counter}`;
  if (operation === undefined) return [name];
  return [name, `${operation.at.toString(36)}.${operation.nonce.toString(36)}`];
}
