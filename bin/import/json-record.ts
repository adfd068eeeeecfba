/** Converts one JSON record to an entry: an export line, a pair, selected fields or a map member. */

import { unixSecondsMax, unixSecondsMin } from "../../native-free-engine/base/expiry-unit.ts";
import { quote } from "../cli/bytes.ts";
import {
  checkJsonLength,
  columnsHint,
  type EntryLine,
  entryBuilder,
  type InvalidLine,
  lineParser,
} from "../data/entry-lines.ts";
import { findSyntaxError, rawJsonMember, rawJsonMembers } from "../data/json-text.ts";
import { selectsColumns } from "./options.ts";
import {
  findName,
  type InputRecord,
  listNames,
  looksLikeHeader,
  type ReadContext,
  selectColumn,
} from "./records.ts";

/** Returns undefined for blank text. */
export type RecordParser = (text: string, line: number) => InputRecord["entry"] | undefined;

/** Selectors are matched by number or ignoring case among this many fields of a record. */
const listedFieldsMax = 10_000;

const isScalarKey = (json: string): boolean => /^["\d-]/.test(json);

export function jsonRecordParser(context: ReadContext): RecordParser {
  const { options, limits, warnOnce } = context;
  if (selectsColumns(options)) return selectedFieldsParser(context);
  let currentLine = 0;
  const parse = lineParser({ format: "ndjson", encoding: options.encoding }, limits, (names) => {
    const message = `ignored unknown fields: ${listNames(names)}; --row-json stores all fields`;
    warnOnce("FIELDS_IGNORED", currentLine, message);
  });
  const parsePair = pairParser(context);
  return (text, line) => {
    currentLine = line;
    if (text[0] !== "{" && /^\s*\[\s*["\d-]/.test(text)) return parsePair(text, line);
    const entry = parse(text);
    if (entry === undefined || !("expiries" in entry)) return entry;
    return checkExpiryUnit(entry, line, context) ?? entry;
  };
}

/** An expired entry deletes its key, so a time in the wrong unit must not count as expired. */
function checkExpiryUnit(
  { expiries = [] }: EntryLine,
  line: number,
  { warnOnce }: ReadContext,
): InvalidLine | undefined {
  for (const time of expiries) {
    if (time === null || time >= unixSecondsMax) continue;
    if (time >= unixSecondsMin) {
      const date = new Date(time * 1000).toISOString().slice(0, 10);
      return {
        problem: `"expiresAt" ${time} looks like seconds (${date}), but must be Unix milliseconds`,
        hint: `multiply it by 1000: ${time * 1000}`,
      };
    }
    const message = `"expiresAt" ${time} is in 1970, so the value has expired; for a duration, use --ttl`;
    warnOnce("EXPIRY_IN_1970", line, message);
  }
  return undefined;
}

/** Reads `[key, value]`. */
function pairParser(context: ReadContext): RecordParser {
  const build = jsonEntryBuilder(context);
  let isFirst = true;
  return (text, line) => {
    const error = findSyntaxError(text);
    if (error !== undefined) return { problem: `not JSON: ${error}` };
    const [key, value, extra] = rawJsonMembers(text);
    if (key === undefined || value === undefined || extra !== undefined) {
      return { problem: `not a [key, value] pair: ${quote(text)}`, hint: columnsHint };
    }
    const entry = build(key[1], value[1]);
    if (isFirst && "key" in entry && looksLikeHeader([`${entry.key}`, `${entry.value}`])) {
      context.warnOnce("HEADER_KEPT", line, `stored ${text.trim()} as data; JSON has no header`);
    }
    isFirst = false;
    return entry;
  };
}

/** Reads one member of a map, given as an object with only that member. */
export function mapMemberParser(context: ReadContext): RecordParser {
  const build = jsonEntryBuilder(context);
  return (text) => {
    const error = findSyntaxError(text);
    if (error !== undefined) return { problem: `not JSON: ${error}` };
    const [member] = rawJsonMembers(text);
    if (member === undefined) return undefined;
    // The scanner has removed whitespace, so the name lies between "{" and the ":" of the value.
    return build(text.slice(1, -member[1].length - ":}".length), member[1]);
  };
}

function selectedFieldsParser(context: ReadContext): RecordParser {
  const { options } = context;
  const build = jsonEntryBuilder(context);
  const selectors = [options.key ?? "key", ...(options.rowJson ? [] : [options.value ?? "value"])];
  // Resolve the selectors once, because later records may order their fields differently.
  let resolved: readonly (readonly string[])[] | undefined;
  return (text, line) => {
    const record = text.trim();
    if (record === "") return undefined;
    const error = findSyntaxError(record);
    if (error !== undefined) return { problem: `not JSON: ${error}` };
    if (!/^[{[]/.test(record)) return { problem: `not a JSON object: ${quote(record)}` };
    const paths = resolved ?? selectors.map((name) => resolvePath(record, name, line, context));
    const fields = paths.map((path) => fieldAt(record, path));
    const missing = paths[fields.indexOf(undefined)];
    if (missing !== undefined) {
      const problem = `missing ${quote(missing.join("."))}; found ${listNames(namesOf(record))}`;
      return { problem, hint: columnsHint };
    }
    resolved = paths;
    const [key = "", value = record] = fields;
    return build(key, value);
  };
}

/** Resolves a selector to field names. A field called "user.id" wins over "id" within "user". */
function resolvePath(record: string, selector: string, line: number, context: ReadContext) {
  const names = namesOf(record);
  const name = names[selectColumn(names, selector, line, context)];
  if (name !== undefined) return [name];
  const path: string[] = [];
  for (const part of selector.split(".")) {
    const inner = namesOf(fieldAt(record, path) ?? "");
    path.push(inner[findName(inner, part)] ?? part);
  }
  return path;
}

function fieldAt(record: string, path: readonly string[]): string | undefined {
  return path.reduce<string | undefined>((json, name) => json && rawJsonMember(json, name), record);
}

function namesOf(json: string): string[] {
  if (!/^[{[]/.test(json)) return [];
  const names = new Set<string>();
  for (const [name] of rawJsonMembers(json)) {
    if (names.add(name).size === listedFieldsMax) break;
  }
  return [...names];
}

/** Creates a function that builds an entry from the source text of a JSON key and value. */
function jsonEntryBuilder({ options, limits }: ReadContext) {
  const build = entryBuilder(options.encoding, limits);
  return (key: string, value: string): EntryLine | InvalidLine => {
    if (!isScalarKey(key)) {
      return { problem: `the key must be a string or a number, got ${quote(key)}` };
    }
    return (
      checkJsonLength("key", key, limits.keyBytesMax) ??
      checkJsonLength("value", value, limits.valueBytesMax) ??
      build({ key: unquote(key), value: unquote(value) })
    );
  };
}

/** Decodes a JSON string. Other JSON stays as written, so large numbers keep every digit. */
function unquote(json: string): string {
  return json.startsWith('"') ? String(JSON.parse(json)) : json;
}
