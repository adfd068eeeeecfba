/** Checks the arguments that abstract-level encodes before the adapter receives them. */
import { warnAboutLossyJson } from "../base/lossy-json.ts";
import { checkClearOptions } from "./option-checks.ts";

interface Encoding {
  readonly name: string;
  encode(value: unknown): unknown;
}

const jsonEncodings = new WeakMap<Encoding, Encoding>();

/**
 * Overrides `clear` and the encodings of a database and its sublevels. abstract-level creates the
 * sublevels itself, and encodes bounds and values before `_clear` and `_put` receive them.
 */
export function addWarnings(db: object): void {
  const inherited = Object.getPrototypeOf(db);
  const overrides = {
    async clear(options: unknown): Promise<void> {
      checkClearOptions(options);
      return inherited.clear.call(this, options);
    },
    // abstract-level requires that a name gives the same encoding for keys and values.
    keyEncoding(name: unknown): Encoding {
      return withJsonWarning(inherited.keyEncoding.call(this, name));
    },
    valueEncoding(name: unknown): Encoding {
      return withJsonWarning(inherited.valueEncoding.call(this, name));
    },
    // It also requires that a new database has no hooks, so `newsub` cannot be used.
    _sublevel(name: unknown, options: unknown): object {
      const sublevel: object = inherited._sublevel.call(this, name, options);
      addWarnings(sublevel);
      return sublevel;
    },
  };
  for (const [name, value] of Object.entries(overrides))
    Object.defineProperty(db, name, { value, writable: true, configurable: true });
}

/** Copies the JSON encoding, because other Level databases in the process share it. */
function withJsonWarning(encoding: Encoding): Encoding {
  if (encoding.name !== "json") return encoding;
  const existing = jsonEncodings.get(encoding);
  if (existing !== undefined) return existing;
  const copy: Encoding = Object.assign(Object.create(Object.getPrototypeOf(encoding)), encoding);
  copy.encode = (value) => {
    const text = encoding.encode(value);
    warnAboutLossyJson(value, text);
    return text;
  };
  jsonEncodings.set(encoding, copy).set(copy, copy);
  return copy;
}
