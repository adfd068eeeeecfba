/**
 * Refuses a write with a condition or a misspelt option that it would otherwise ignore. `batch` and the
 * Level adapter cannot reject every unknown field as `put` does, because applications and hooks add their own.
 */

import { EngineError } from "../errors.ts";
import { entryOptionNames } from "../options.ts";

/** A field that the application owns is `other`. */
type FieldKind = "condition" | "option" | "other";

const conditionNames = ["ifAbsent", "ifVersion"];
/** These match other names for a condition or an option, such as `nx` or `expires_in`, after `normalize`. */
const conditionPattern =
  /^([nx]x$|cas$|conditions?$|onlyif|if(absent|present|version|(not)?exists|(none)?match))/;
const optionPattern = /^(ttl|timetolive|maxage|expir|encoding$|[ep]x(at)?$)/;
const typosMax = 2;
const cachedNamesMax = 1_024;

/** Saves the edit distances of a name that every operation has. */
const kindByName = new Map<string, FieldKind>();

/**
 * Throws OPTION_INVALID if `fields` has a condition, or a name that resembles an option but is not in
 * `supported`. A delete has no options, so `supported` is undefined and only conditions are refused.
 */
export function rejectIgnoredFields(
  call: string,
  fields: object,
  supported: Readonly<Record<string, true>> | undefined,
): void {
  for (const name in fields) {
    // These comparisons save three map lookups for a typical operation.
    if (name === "type" || name === "key" || name === "value") continue;
    const kind = kindOf(name);
    if (kind === "other" || (kind === "option" && (!supported || supported[name]))) continue;
    const value: unknown = Reflect.get(fields, name);
    // In the client, `ifVersion: undefined` means "only if the key is absent".
    if ((value ?? false) === false && name !== "ifVersion") continue;
    const remedy =
      kind === "condition"
        ? "it has no conditions, so use the engine's modify, or its set with ifAbsent"
        : "for an expiry use ttlMs; otherwise correct the name, or rename the application's own field";
    const quoted = JSON.stringify(name.slice(0, 64));
    throw new EngineError("OPTION_INVALID", `${call} does not support ${quoted}; ${remedy}`);
  }
}

function kindOf(name: string): FieldKind {
  let kind = kindByName.get(name);
  if (kind !== undefined) return kind;
  kind = classify(name);
  if (kindByName.size < cachedNamesMax) kindByName.set(name, kind);
  return kind;
}

function classify(name: string): FieldKind {
  const given = normalize(name);
  const isCondition = /^if[A-Z_-]/.test(name) || conditionPattern.test(given);
  if (isCondition || conditionNames.some((known) => isTypoOf(name, known, 1))) return "condition";
  // Two edits would turn `ttlMs` into ordinary words such as `items` and `titles`.
  const isTypo = (known: string) => isTypoOf(name, known, known.length > 5 ? typosMax : 1);
  return optionPattern.test(given) || Object.keys(entryOptionNames).some(isTypo)
    ? "option"
    : "other";
}

/** Whether `name` is within `edits` edits of `known`, apart from case, `_` and `-`. */
export function isTypoOf(name: string, known: string, edits: number): boolean {
  return isWithinEdits(normalize(name), normalize(known), edits);
}

function normalize(name: string): string {
  return name.slice(0, 32).toLowerCase().replace(/[_-]/g, "");
}

/** True if `edits` insertions, deletions, replacements or swaps can turn `a` into `b`. */
function isWithinEdits(a: string, b: string, edits: number): boolean {
  if (a === b) return true;
  if (a[0] === b[0]) return isWithinEdits(a.slice(1), b.slice(1), edits);
  if (edits === 0) return false;
  const skip = (fromA: number, fromB: number): boolean =>
    isWithinEdits(a.slice(fromA), b.slice(fromB), edits - 1);
  return skip(1, 0) || skip(0, 1) || skip(1, 1) || (a[0] === b[1] && a[1] === b[0] && skip(2, 2));
}
