/**
 * Warns about fields of batch operations that look like misspelt options. `batch` cannot reject
 * unknown fields as `put` does, because applications pass objects that also hold their own fields.
 */

import { warnOnce } from "../base/warnings.ts";

const optionNames = ["ttlMs", "expiresAt", "expiresAtMs", "valueEncoding"];
/** Matches other names for an option, such as `ttl` or `expires_in`, after `normalize`. */
const synonymPattern =
  /^(ttl|timetolive|maxage|expir|encoding$|[nx]x$|if(absent|present|version|(not)?exists|(none)?match))/;
const typosMax = 2;
const checkedNamesMax = 1_024;

/** Each field name is checked once per process, so a loop of batches causes one warning. */
const checkedNames = new Set(optionNames);

export function warnAboutMisspeltFields(operations: readonly unknown[]): void {
  let misspelt: string[] | undefined;
  for (const operation of operations) {
    if (typeof operation !== "object" || operation === null) continue;
    for (const name in operation) {
      // These comparisons save three set lookups for a typical operation.
      if (name === "type" || name === "key" || name === "value") continue;
      if (name === "ifAbsent" || name === "ifVersion") {
        warnAboutConditions("batch", operation);
        continue;
      }
      if (checkedNames.has(name) || checkedNames.size >= checkedNamesMax) continue;
      checkedNames.add(name);
      if (resemblesOption(name)) misspelt = [...(misspelt ?? []), JSON.stringify(name)];
    }
  }
  if (misspelt === undefined) return;
  const message = `batch ignores ${misspelt.join(", ")}; the options of an operation are ${optionNames.join(", ")}`;
  process.emitWarning(message, { code: "EVERWRITE_UNKNOWN_OPTION" });
}

/** Warns that `call` writes unconditionally. In the client, an undefined `ifVersion` is a condition too. */
export function warnAboutConditions(call: string, fields: { ifAbsent?: unknown }): void {
  const name = fields.ifAbsent ? "ifAbsent" : "ifVersion" in fields ? "ifVersion" : undefined;
  if (name === undefined) return;
  const remedy = "use the engine's modify, or its set with ifAbsent";
  warnOnce(
    "EVERWRITE_UNKNOWN_OPTION",
    `${call} ignores "${name}", and writes unconditionally; ${remedy}`,
  );
}

function resemblesOption(name: string): boolean {
  const given = normalize(name);
  if (synonymPattern.test(given)) return true;
  return optionNames.map(normalize).some((option) => {
    // Two edits would turn `ttlMs` into ordinary words such as `items` and `titles`.
    return isWithinEdits(given, option, option.length > 5 ? typosMax : 1);
  });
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
