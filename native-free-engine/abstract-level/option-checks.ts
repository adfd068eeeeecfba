/**
 * Refuses the options that classic-level ignores, if ignoring them would delete or overwrite more than
 * the caller meant. Other unknown options stay valid, because abstract-level passes them to hooks and events.
 */
import { describeType, describeValue } from "../base/text.ts";
import { EngineError } from "../errors.ts";
import { isTypoOf, rejectIgnoredFields } from "../write/ignored-fields.ts";
import { toLevelError } from "./errors.ts";

const putOptionNames = { ttlMs: true, valueEncoding: true } as const;
const boundNames = ["gt", "gte", "lt", "lte"];
/** The options of `clear` and of `iterator`, because programs pass one object to both. */
const rangeOptionNames = new Set([
  ...boundNames,
  ...["limit", "reverse", "snapshot", "keyEncoding", "valueEncoding", "signal"],
  ...["keys", "values", "fillCache", "highWaterMarkBytes", "sync"],
]);
/** Names by which other libraries select keys. */
const selectorPattern =
  /prefix|^(start|end|from|to|min|max|after|before|key|range|match|pattern|filter|where|sublevel|count|offset|skip)(_?key)?$/i;

/** Throws LEVEL_INVALID_OPTION for a condition, or for an expiry option of a put other than `ttlMs`. */
export function checkWriteOptions(call: string, type: "put" | "del", options: object): void {
  try {
    rejectIgnoredFields(call, options, type === "put" ? putOptionNames : undefined);
  } catch (error) {
    throw toLevelError(error);
  }
}

/** abstract-level applies `sublevel` only in a batch. A `put` or `del` would change the parent's key. */
export function rejectSublevelOption(call: string, options: object): void {
  if ("sublevel" in options && options.sublevel)
    throw optionError(`${call} does not support "sublevel"; call ${call} on the sublevel`);
}

/** The options of a chained batch's `write` do not reach its operations. */
export function checkChainedWriteOptions(options: object): void {
  checkWriteOptions("write", "put", options);
  if ("ttlMs" in options && options.ttlMs !== undefined)
    throw optionError('write does not support "ttlMs"; pass it to each put');
}

/** Throws LEVEL_INVALID_OPTION unless `clear` would apply every option that selects keys. */
export function checkClearOptions(options: unknown): void {
  if (options === undefined || options === null) return;
  if (Object.prototype.toString.call(options) !== "[object Object]")
    throw optionError(`clear takes an object such as { gte, lt }, got ${describeType(options)}`);
  const fields = options as Readonly<Record<string, unknown>>;
  for (const name of [...boundNames, "limit"]) {
    if (!(name in fields)) continue;
    // abstract-level would encode an undefined bound as the key "undefined".
    if (fields[name] === undefined || fields[name] === null || Number.isNaN(fields[name]))
      throw optionError(`option ${name} of clear is ${fields[name]}; set it or omit it`);
    if (!Object.hasOwn(fields, name))
      throw optionError(`option ${name} of clear is inherited; pass a plain object`);
  }
  const { limit = -1 } = fields;
  if (limit !== Number.POSITIVE_INFINITY && !(Number.isInteger(limit) && Number(limit) >= -1)) {
    const rule = "must be a whole number, or -1 or Infinity for no limit";
    throw optionError(`option limit of clear ${rule}, got ${describeValue(limit)}`);
  }
  const hasBound = boundNames.some((name) => name in fields);
  const names = "prefix" in fields ? ["prefix"] : Object.keys(fields);
  // Without a bound, any unknown option may be the caller's only attempt to select keys.
  const ignored = names.find((name) =>
    rangeOptionNames.has(name)
      ? name === "keys" && typeof fields[name] === "object"
      : !hasBound || resemblesSelector(name),
  );
  if (ignored === undefined) return;
  const quoted = JSON.stringify(ignored.slice(0, 64));
  throw optionError(`clear does not support ${quoted}; select the keys with gte and lt`);
}

function resemblesSelector(name: string): boolean {
  return (
    selectorPattern.test(name) ||
    [...boundNames, "limit", "reverse", "prefix"].some((known) => isTypoOf(name, known, 1))
  );
}

function optionError(message: string): unknown {
  return toLevelError(new EngineError("OPTION_INVALID", message));
}
