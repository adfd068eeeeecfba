/**
 * Decides how an edit is written, from the values that the key has at the save. The editor's notice
 * and the save use the same decision, so the notice says what the save does.
 *
 * Example: an edit of {"book":1,"pen":2} sets `book` to 8, while another client removes `pen`. Writing
 * the whole draft would restore `pen`, so the plan is the patch {"book":8}.
 */
import { fieldsMax } from "../../core/base/limits.ts";
import type { BucketResolver } from "../../core/ring/ring-state.ts";
import { isPnCounter } from "../../core/updates/counter.ts";
import { type FieldChanges, JsonObject } from "../../core/updates/json-object.ts";
import { isNull, objectOf } from "../../core/updates/patch.ts";
import { valueTypeOf } from "../../core/updates/value-type.ts";
import { type Bytes, encodeText, indentJson, isSameBytes, isSameValues } from "./bytes.ts";

export interface BucketKind {
  readonly resolver: BucketResolver;
  readonly isConsistent: boolean;
}

export interface Edit {
  /** The key's values when the edit began. */
  readonly original: readonly Bytes[];
  /** The values that were displayed when the user pressed Save. */
  readonly displayed: readonly Bytes[];
  /** The drafts of earlier saves that failed, but may have been applied. */
  readonly uncertain: readonly Bytes[];
  readonly draft: Bytes;
}

export type SavePlan =
  /** Writes the draft, if the key is still as it was read. */
  | { readonly kind: "replace" }
  /** Writes the current object with the changed fields, if the key is still as it was read. */
  | { readonly kind: "merge"; readonly value: Bytes; readonly overwritten: readonly string[] }
  /** Sends the changed fields. `overwritten` names those that another write has changed too. */
  | { readonly kind: "patch"; readonly fields: Bytes; readonly overwritten: readonly string[] }
  /** Sets a counter to `total`, which is its current total plus `by`. */
  | { readonly kind: "add"; readonly by: number; readonly total: number }
  /** Writes the draft with the context of the original values. */
  | { readonly kind: "sibling" }
  /** Any write would lose the draft or another write. */
  | { readonly kind: "refuse" };

const jsonNull = encodeText("null");
const decoder = new TextDecoder();

export function planSave(edit: Edit, current: readonly Bytes[], bucket: BucketKind): SavePlan {
  const { original, uncertain, draft } = edit;
  if (isSameValues(original, current) || isOneOf(current, [draft, ...uncertain]))
    return planExactPatch(draft, current, bucket) ?? { kind: "replace" };
  if (current.length === 0) return { kind: bucket.isConsistent ? "refuse" : "replace" };
  const merged = planFieldMerge(edit, current, bucket) ?? planAddition(edit, current, bucket);
  if (merged !== undefined) return merged;
  if (bucket.isConsistent) return { kind: "refuse" };
  // An lww bucket keeps one value, so the user must have seen the one that the draft replaces.
  if (bucket.resolver === "lww")
    return { kind: isSameValues(edit.displayed, current) ? "replace" : "refuse" };
  return { kind: staysSibling(draft, current, bucket) ? "sibling" : "refuse" };
}

/** Whether the key has one value, which is among `drafts`. */
export function isOneOf(values: readonly Bytes[], drafts: readonly Bytes[]): boolean {
  return values.length === 1 && drafts.some((draft) => isSameBytes(draft, values[0]!));
}

/**
 * A patch also merges with the patches that a partition hides. It sorts the fields and removes the
 * white space between them, so it is used only if it produces the bytes of the draft.
 */
function planExactPatch(
  draft: Bytes,
  current: readonly Bytes[],
  bucket: BucketKind,
): SavePlan | undefined {
  const [before, after] = [onlyObjectOf(current), objectOf(draft)];
  if (before === undefined || after === undefined) return undefined;
  const changes = changesBetween([before], after);
  const result = before.with(changes);
  const fields = patchOf(changes, result, bucket);
  if (fields === undefined || !isSameBytes(result.bytes, draft)) return undefined;
  return { kind: "patch", fields, overwritten: [] };
}

function planFieldMerge(
  { original, displayed, uncertain, draft }: Edit,
  current: readonly Bytes[],
  bucket: BucketKind,
): SavePlan | undefined {
  const [before, now, after] = [onlyObjectOf(original), onlyObjectOf(current), objectOf(draft)];
  if (before === undefined || now === undefined || after === undefined) return undefined;
  // A field that the user has changed back since an uncertain save must be written too.
  const earlier = [before, ...uncertain.flatMap((one) => objectOf(one) ?? [])];
  const changes = changesBetween(earlier, after);
  // Only the order of the fields or the white space has changed, and a merge would drop that change.
  if (changes.size === 0 && !isOneOf(original, [draft])) return undefined;
  const overwritten = [...changes.keys()].filter((name) =>
    [...earlier, after].every((fields) => !isSameJson(fields.get(name), now.get(name))),
  );
  const shown = onlyObjectOf(displayed);
  const isUnseen = (name: string) => !shown || !isSameJson(shown.get(name), now.get(name));
  const keepsOneValue = bucket.isConsistent || bucket.resolver === "lww";
  if (keepsOneValue && overwritten.some(isUnseen)) return undefined;
  const result = now.with(changes);
  const fields = patchOf(changes, result, bucket);
  if (fields !== undefined) return { kind: "patch", fields, overwritten };
  const value = changes.size === 0 ? current[0]! : Uint8Array.from(result.bytes);
  return { kind: "merge", value, overwritten };
}

/** Returns undefined if a patch cannot make these changes. */
function patchOf(changes: FieldChanges, result: JsonObject, bucket: BucketKind): Bytes | undefined {
  // A patch takes no condition, which a consistent bucket needs, and an lww bucket refuses it.
  if (bucket.isConsistent || bucket.resolver === "lww") return undefined;
  // A patch that removes the last field can leave the key absent.
  if (changes.size === 0 || result.size === 0) return undefined;
  if (Math.max(changes.size, result.size) > fieldsMax) return undefined;
  // In a patch, null removes a field.
  if ([...changes.values()].some((json) => json !== undefined && isNull(json))) return undefined;
  const fields = new Map(Array.from(changes, ([name, json]) => [name, json ?? jsonNull]));
  return Uint8Array.from(JsonObject.empty.with(fields).bytes);
}

/** An integer has become a counter, because it was incremented during the edit. */
function planAddition(
  { original, uncertain, draft }: Edit,
  current: readonly Bytes[],
  bucket: BucketKind,
): SavePlan | undefined {
  // After an uncertain save, the total may already include the user's change.
  if (bucket.isConsistent || uncertain.length > 0 || !current.some(isPnCounter)) return undefined;
  const numberOf = (values: readonly Bytes[]) => valueTypeOf(values).number ?? Number.NaN;
  const by = numberOf([draft]) - numberOf(original);
  const total = numberOf(current) + by;
  return [by, total].every(Number.isSafeInteger) ? { kind: "add", by, total } : undefined;
}

/**
 * The fields of a patched object hide those of a concurrent object, the `set` of a counter wins over
 * a concurrent number, and a resolver merges siblings. The user would then not get the draft back.
 */
function staysSibling(draft: Bytes, current: readonly Bytes[], { resolver }: BucketKind): boolean {
  const isNumber = (value: Bytes) => valueTypeOf([value]).number !== undefined;
  const mayMerge = (value: Bytes) =>
    isPnCounter(value) || objectOf(value) !== undefined || (isNumber(value) && isNumber(draft));
  return resolver === "siblings" && !current.some(mayMerge);
}

function onlyObjectOf(values: readonly Bytes[]): JsonObject | undefined {
  return values.length === 1 ? objectOf(values[0]!) : undefined;
}

/** Returns the fields in which `after` differs from any of the earlier objects. */
function changesBetween(earlier: readonly JsonObject[], after: JsonObject): FieldChanges {
  const changes = new Map<string, Uint8Array | undefined>();
  for (const before of earlier)
    for (const name of [...before.names, ...after.names])
      if (!isSameJson(before.get(name), after.get(name))) changes.set(name, after.get(name));
  return changes;
}

/** Ignores white space. It does not parse the texts, because that would round large numbers. */
function isSameJson(a: Uint8Array | undefined, b: Uint8Array | undefined): boolean {
  if (a === undefined || b === undefined) return a === b;
  const indent = (json: Uint8Array) => indentJson(decoder.decode(json))?.replace(/\n */g, "");
  return isSameBytes(a, b) || indent(a) === indent(b);
}
