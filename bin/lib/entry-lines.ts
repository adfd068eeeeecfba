/**
 * Entries as lines of text, both ways: what `export` writes, `import` reads back to the same
 * bytes. NDJSON has one object a line, {"key":"…","value":"…"}; keys or values that are not UTF-8
 * stand in "keyBase64" and "valueBase64" instead. Siblings of a cluster are a list, in "values" or
 * "valuesBase64". "expiresAt" and "bucket" are optional, and a line with "settings" and no key
 * creates a bucket. TSV has key TAB value, without any escapes.
 */

import type { BatchOperation } from "../../native-free-engine/index.ts";
import { expiresAtMax } from "../../src/core/base/limits.ts";
import { decode, describeKey, type Encoding, encode, quote, show, textOf } from "./bytes.ts";
import { CommandError } from "./exit.ts";

export type Format = "ndjson" | "tsv";

export interface LineForm {
  readonly format: Format;
  readonly encoding: Encoding;
}

export interface Limits {
  /** A key of a cluster is never empty. Default 0. */
  readonly keyBytesMin?: number;
  readonly keyBytesMax: number;
  readonly valueBytesMax: number;
  /** Of all values of a key together, where it may have several, as in a cluster. */
  readonly siblingBytesMax?: number;
}

/** Why a line is no entry. */
export interface Problem {
  readonly problem: string;
}

/** What a good line says. */
export type EntryLine = Extract<BatchOperation, { type: "put" }> & {
  /** More values of the key, where it has several. */
  readonly siblings?: readonly (string | Uint8Array)[];
  /** For each value, Unix milliseconds or null for never. Absent: the bucket's TTL applies. */
  readonly expiries?: readonly (number | null)[];
  readonly bucket?: string;
  /** The line was exported from a node's directory. Set only together with `bucket`. */
  readonly isFromNode?: boolean;
};

/** A bucket to create. The cluster validates the name and the settings. */
export interface SettingsLine {
  readonly bucket: string;
  readonly settings: object;
}

type Parse = (line: string) => EntryLine | SettingsLine | Problem | undefined;

/** A parser of lines of that form; it gives undefined for a blank line. */
export function lineParser(form: LineForm, limits: Limits): Parse {
  const { encoding } = form;
  const fields = form.format === "tsv" ? fieldsOfTsv : fieldsOfJson;
  // A character of a string takes at most three bytes.
  const shortKey = Math.floor(limits.keyBytesMax / 3);
  const shortValue = Math.floor(limits.valueBytesMax / 3);
  const keyMin = limits.keyBytesMin ?? 0;
  const read = (
    name: "key" | "value",
    text: string | undefined,
    base64: string | undefined,
  ): string | Uint8Array | Problem => {
    const bytes = bytesOf(name, text, base64, encoding);
    if (isProblem(bytes)) return bytes;
    return unfit(name, bytes, name === "key" ? limits.keyBytesMax : limits.valueBytesMax) ?? bytes;
  };
  const parse: Parse = (line) => {
    const found = fields(line);
    if (found === undefined || "problem" in found || "settings" in found) return found;
    const key = read("key", found.key, found.keyBase64);
    if (isProblem(key)) return key;
    if (key.length < keyMin) return { problem: "the key is empty" };
    const values = readValues(key, found);
    const entry = "problem" in values ? values : withMetadata(values, found);
    return "problem" in entry ? { problem: `${entry.problem} (${describeKey(key)})` } : entry;
  };
  const readValues = (key: string | Uint8Array, found: Fields): EntryLine | Problem => {
    const value = read("value", found.value, found.valueBase64);
    if (isProblem(value)) return value;
    const others = found.siblings ?? [];
    if (others.length === 0) return { type: "put", key, value };
    if (limits.siblingBytesMax === undefined) {
      return { problem: `${others.length + 1} values of one key, which only a cluster keeps` };
    }
    const siblings: (string | Uint8Array)[] = [];
    for (const other of others) {
      const sibling = read("value", other.value, other.valueBase64);
      if (isProblem(sibling)) return sibling;
      siblings.push(sibling);
    }
    return { type: "put", key, value, siblings };
  };
  if (form.format === "tsv" || encoding !== "text") return parse;
  return (line) => {
    const plain = plainLine.exec(line);
    if (plain === null) return parse(line);
    const key = plain[1]!;
    const value = plain[2]!;
    const isShort = key.length <= shortKey && value.length <= shortValue;
    return isShort && key.length >= keyMin ? { type: "put", key, value } : parse(line);
  };
}

/**
 * Most lines there are: two strings without escapes, as every writer of JSON spaces them. What
 * matches would mean the same to JSON.parse, which takes three times as long.
 */
// biome-ignore lint/suspicious/noControlCharactersInRegex: JSON has none inside a string.
const plainLine = /^\{"key": ?"([^"\\\x00-\x1f]*)", ?"value": ?"([^"\\\x00-\x1f]*)"\}\r?$/;

/** The line of an entry, with its line feed. `value` is undefined where only keys are wanted. */
export function formatEntry(
  key: Uint8Array,
  value: Uint8Array | undefined,
  { format, encoding }: LineForm,
): string {
  if (format === "tsv") return formatTsv(key, value, encoding);
  const second = value === undefined ? "" : `,${member("value", value, encoding)}`;
  return `{${member("key", key, encoding)}${second}}\n`;
}

/** As one JSON object, for `--json` on one entry. */
export function entryObject(
  key: Uint8Array,
  value: Uint8Array | undefined,
  encoding: Encoding,
): Record<string, unknown> {
  return JSON.parse(formatEntry(key, value, { format: "ndjson", encoding }));
}

interface Value {
  readonly value?: string | undefined;
  readonly valueBase64?: string | undefined;
}

interface Fields extends Value {
  readonly key?: string | undefined;
  readonly keyBase64?: string | undefined;
  readonly siblings?: readonly Value[];
  readonly expiresAt?: unknown;
  readonly bucket?: unknown;
  readonly versions?: unknown;
}

/** Validates the line's bucket and expiry times, and adds them to the entry. */
function withMetadata(plain: EntryLine, fields: Fields): EntryLine | Problem {
  const { bucket = "", expiresAt, versions } = fields;
  if (typeof bucket !== "string") return { problem: '"bucket" is not a string' };
  const entry = bucket === "" ? plain : { ...plain, bucket, isFromNode: versions !== undefined };
  if (expiresAt === undefined) return entry;
  const count = 1 + (entry.siblings?.length ?? 0);
  const expiries: unknown[] = Array.isArray(expiresAt) ? expiresAt : Array(count).fill(expiresAt);
  if (expiries.length !== count) {
    return { problem: `"expiresAt" needs one time per value: ${count}, got ${expiries.length}` };
  }
  if (expiries.every(isExpiry)) return { ...entry, expiries };
  return { problem: `"expiresAt" must be null or whole Unix milliseconds, 1 to ${expiresAtMax}` };
}

function isExpiry(time: unknown): time is number | null {
  if (typeof time !== "number") return time === null;
  return Number.isInteger(time) && time > 0 && time <= expiresAtMax;
}

function settingsOf(bucket: unknown, settings: unknown): SettingsLine | Problem {
  if (typeof bucket !== "string" || bucket === "")
    return { problem: '"settings" needs a "bucket" name' };
  const isObject = typeof settings === "object" && settings !== null && !Array.isArray(settings);
  if (isObject && Object.values(settings).every((value) => typeof value !== "object")) {
    return { bucket, settings };
  }
  return { problem: '"settings" must be an object with r, w, resolver and ttlMs' };
}

function fieldsOfTsv(line: string): Fields | Problem | undefined {
  const text = line.endsWith("\r") ? line.slice(0, -1) : line;
  if (text === "") return undefined;
  const tab = text.indexOf("\t");
  if (tab === -1) return { problem: `no TAB between key and value in ${quote(text)}` };
  return { key: text.slice(0, tab), value: text.slice(tab + 1) };
}

function fieldsOfJson(line: string): Fields | SettingsLine | Problem | undefined {
  let parsed: unknown;
  try {
    parsed = JSON.parse(line);
  } catch (error) {
    if (line.trim() === "") return undefined;
    if (line.startsWith("[")) return { problem: "begins an array; import reads one object a line" };
    return { problem: `not JSON: ${error instanceof Error ? error.message : error}` };
  }
  if (typeof parsed !== "object" || parsed === null || Array.isArray(parsed)) {
    return { problem: `not a JSON object: ${quote(line)}` };
  }
  const { key, value, keyBase64, valueBase64, expiresAt, bucket, settings, versions } =
    parsed as Record<string, unknown>;
  if (settings !== undefined && key === undefined && keyBase64 === undefined) {
    return settingsOf(bucket, settings);
  }
  for (const [name, field] of [
    ["key", key],
    ["keyBase64", keyBase64],
    ["valueBase64", valueBase64],
  ] as const) {
    if (field !== undefined && typeof field !== "string") {
      // As it stands in the line: printing it anew takes more stack than a line may be deep.
      const found = sourceOfMember(line, name) ?? "";
      return { problem: `"${name}" is not a string but ${quote(found)}` };
    }
  }
  const fields = { key, keyBase64, valueBase64, expiresAt, bucket, versions } as Fields;
  if (value === undefined && valueBase64 === undefined) return { ...fields, ...listedIn(parsed) };
  if (value === undefined || typeof value === "string") return { ...fields, value };
  return { ...fields, value: sourceOfMember(line, "value") };
}

/** The values of a key that has several: the first, and its siblings. */
function listedIn(parsed: object): Value & Pick<Fields, "siblings"> {
  const { values, valuesBase64 } = parsed as Record<string, unknown>;
  const list = values ?? valuesBase64;
  if (!Array.isArray(list) || !list.every((each) => typeof each === "string")) return {};
  const name = values === undefined ? "valueBase64" : "value";
  const [first, ...siblings] = list.map((each): Value => ({ [name]: each }));
  return { ...first, siblings };
}

/** A string, or bytes where they were encoded. */
function bytesOf(
  name: "key" | "value",
  text: string | undefined,
  base64: string | undefined,
  encoding: Encoding,
): string | Uint8Array | Problem {
  if (base64 !== undefined) {
    if (text !== undefined) return { problem: `both "${name}" and "${name}Base64"` };
    return decode(base64, "base64") ?? { problem: `"${name}Base64" is not base64` };
  }
  if (text === undefined) return { problem: `no "${name}"` };
  if (encoding === "text") return text;
  return decode(text, encoding) ?? { problem: `${name} is not ${encoding}: ${quote(text)}` };
}

function isProblem(value: string | Uint8Array | Problem): value is Problem {
  return typeof value === "object" && "problem" in value;
}

function unfit(name: string, value: string | Uint8Array, max: number): Problem | undefined {
  const bytes = typeof value === "string" ? Buffer.byteLength(value, "utf8") : value.length;
  if (bytes > max) return { problem: `${name} is ${bytes} bytes, limit ${max}` };
  if (typeof value !== "string" || !/[\ud800-\udfff]/.test(value)) return undefined;
  // Only an escape can bring in half a pair: it becomes something else on its way to UTF-8.
  if (Buffer.from(value, "utf8").toString("utf8") === value) return undefined;
  return { problem: `${name} holds half of a surrogate pair, which has no UTF-8 form` };
}

function formatTsv(key: Uint8Array, value: Uint8Array | undefined, encoding: Encoding): string {
  const first = field("key", key, encoding);
  const second = value === undefined ? "" : `\t${field("value", value, encoding)}`;
  return `${first}${second}\n`;
}

/** TSV has no escapes, so what would not come back as the same bytes is refused. */
function field(name: "key" | "value", bytes: Uint8Array, encoding: Encoding): string {
  if (encoding !== "text") return encode(bytes, encoding);
  const text = textOf(bytes);
  const spoils = name === "key" ? /[\t\n]|^\ufeff/ : /\n|\r$/;
  if (text !== undefined && !spoils.test(text)) return text;
  const shown = show(bytes.subarray(0, 64));
  throw new CommandError("NOT_TEXT", `the ${name} "${shown}" does not fit in a line of TSV`, {
    hint: "use --format ndjson, --hex or --base64",
  });
}

function member(name: "key" | "value", bytes: Uint8Array, encoding: Encoding): string {
  if (encoding !== "text") return `"${name}":"${encode(bytes, encoding)}"`;
  const text = textOf(bytes);
  if (text !== undefined) return `"${name}":${JSON.stringify(text)}`;
  return `"${name}Base64":"${encode(bytes, "base64")}"`;
}

/** One line of NDJSON for a key with any number of values, which `import` reads back. */

/** `values` is undefined where only keys are wanted. */
export function entryLine(
  key: Uint8Array,
  values: readonly Uint8Array[] | undefined,
  encoding: Encoding,
): string {
  const form = { format: "ndjson", encoding } as const;
  if (values === undefined || values.length === 1) return formatEntry(key, values?.[0], form);
  const head = formatEntry(key, undefined, form).replace(/\}\n$/, "");
  const inText = encoding === "text" && values.every((value) => textOf(value) !== undefined);
  const name = inText || encoding !== "text" ? "values" : "valuesBase64";
  const list = values.map((value) =>
    inText ? textOf(value) : encode(value, encoding === "text" ? "base64" : encoding),
  );
  return `${head},${JSON.stringify(name)}:${JSON.stringify(list)}}\n`;
}

/**
 * The text of one member of a JSON object, as it stands in the line. Parsing and printing again
 * would change it: 12345678901234567890 comes back as 12345678901234567000.
 */

/** The last top-level member of that name in a line that JSON.parse has accepted as an object. */
export function sourceOfMember(line: string, name: string): string | undefined {
  let found: string | undefined;
  let at = line.indexOf("{") + 1;
  for (;;) {
    at = skipBlanks(line, at);
    if (line[at] !== '"') return found;
    const afterName = endOfString(line, at);
    const isWanted = JSON.parse(line.slice(at, afterName)) === name;
    const start = skipBlanks(line, skipBlanks(line, afterName) + 1);
    const end = endOfValue(line, start);
    if (isWanted) found = line.slice(start, end);
    at = skipBlanks(line, end);
    if (line[at] !== ",") return found;
    at += 1;
  }
}

function skipBlanks(line: string, at: number): number {
  let next = at;
  while (next < line.length && " \t\r\n".includes(line[next]!)) next += 1;
  return next;
}

/** Behind the closing quote of the string that begins at `at`. */
function endOfString(line: string, at: number): number {
  let next = at + 1;
  while (next < line.length && line[next] !== '"') next += line[next] === "\\" ? 2 : 1;
  return next + 1;
}

function endOfValue(line: string, at: number): number {
  let depth = 0;
  let next = at;
  while (next < line.length) {
    const character = line[next]!;
    if (character === '"') {
      next = endOfString(line, next);
      if (depth === 0) return next;
      continue;
    }
    if (character === "{" || character === "[") depth += 1;
    else if (character === "}" || character === "]") {
      if (depth === 0) return next;
      depth -= 1;
      if (depth === 0) return next + 1;
    } else if (depth === 0 && ", \t\r\n".includes(character)) return next;
    next += 1;
  }
  return next;
}
