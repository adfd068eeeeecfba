/** Warns about calls that may lose data. Their results stay those of classic-level. */
import { warnAboutLossyJson } from "../base/lossy-json.ts";
import { warnOnce } from "../base/warnings.ts";
import { warnAboutUnsetBounds } from "../write/bulk.ts";
import { warnAboutConditions } from "../write/misspelt-fields.ts";

interface Encoding {
  readonly name: string;
  encode(value: unknown): unknown;
}

interface Database {
  readonly hooks: { readonly newsub: { add(hook: (sublevel: Database) => void): void } };
}

const jsonEncodings = new WeakMap<Encoding, Encoding>();

/**
 * Overrides `clear` and `valueEncoding` of a database and its sublevels. abstract-level creates the
 * sublevels itself, and encodes bounds and values before `_clear` and `_put` receive them.
 */
export function addWarnings(db: Database): void {
  const inherited = Object.getPrototypeOf(db);
  const overrides = {
    clear(options: unknown): Promise<void> {
      if (typeof options === "object" && options !== null) warnAboutClear(options);
      return inherited.clear.call(this, options);
    },
    valueEncoding(name: unknown): Encoding {
      const encoding: Encoding = inherited.valueEncoding.call(this, name);
      if (encoding.name !== "json") return encoding;
      return jsonEncodings.get(encoding) ?? withJsonWarning(encoding);
    },
  };
  for (const [name, value] of Object.entries(overrides))
    Object.defineProperty(db, name, { value, writable: true, configurable: true });
  db.hooks.newsub.add(addWarnings);
}

/** Returns a copy, because other Level databases in the process share the encoding. */
function withJsonWarning(encoding: Encoding): Encoding {
  const copy: Encoding = Object.assign(Object.create(Object.getPrototypeOf(encoding)), encoding);
  copy.encode = (value) => {
    const text = encoding.encode(value);
    warnAboutLossyJson(value, text);
    return text;
  };
  jsonEncodings.set(encoding, copy).set(copy, copy);
  return copy;
}

function warnAboutClear(options: { limit?: unknown }): void {
  warnAboutUnsetBounds(options);
  for (const name of ["prefix", "start", "end"])
    if (name in options) warnIgnored("clear", `"${name}"`, "select the keys with gte and lt");
  const limit = options.limit ?? Number.POSITIVE_INFINITY;
  if (limit !== Number.POSITIVE_INFINITY && !Number.isInteger(limit))
    warnIgnored("clear", "a limit that is not an integer", "it deletes the whole range");
}

/** Warns about options of the engine and the client that a Level write does not have. */
export function warnAboutWriteOptions(call: string, options: object): void {
  warnAboutConditions(call, options);
  if ("expiresAt" in options && options.expiresAt) warnIgnored(call, '"expiresAt"', "use ttlMs");
}

function warnIgnored(call: string, option: string, remedy: string): void {
  warnOnce("EVERWRITE_UNKNOWN_OPTION", `EverwriteLevel's ${call} ignores ${option}; ${remedy}`);
}
