/** Converts one JSON record to an entry, using either the export fields or --key and --value. */

import { messageOf } from "../../src/errors.ts";
import { quote } from "../lib/bytes.ts";
import { columnsHint, entryBuilder, lineParser, rawJsonMembers } from "../lib/entry-lines.ts";
import { selectsColumns } from "./options.ts";
import { findColumn, type InputRecord, listNames, type ReadContext } from "./records.ts";

/** Returns undefined for blank text. */
type RecordParser = (text: string, line: number) => InputRecord["entry"] | undefined;

export function jsonRecordParser(context: ReadContext): RecordParser {
  const { options, limits, warnOnce } = context;
  if (selectsColumns(options)) return selectedFieldsParser(context);
  let currentLine = 0;
  const parse = lineParser({ format: "ndjson", encoding: options.encoding }, limits, (names) => {
    const message = `ignored unknown fields: ${listNames(names)}; --row-json stores all fields`;
    warnOnce("FIELDS_IGNORED", currentLine, message);
  });
  return (text, line) => {
    currentLine = line;
    return parse(text);
  };
}

function selectedFieldsParser({ options, limits }: ReadContext): RecordParser {
  const build = entryBuilder(options.encoding, limits);
  let selectors = [options.key ?? "key", ...(options.rowJson ? [] : [options.value ?? "value"])];
  let isResolved = false;
  return (text) => {
    const record = text.trim();
    if (record === "") return undefined;
    try {
      JSON.parse(record);
    } catch (error) {
      return { problem: `not JSON: ${messageOf(error)}` };
    }
    if (!/^[{[]/.test(record)) return { problem: `not a JSON object: ${quote(record)}` };
    const members = rawJsonMembers(record);
    const names = [...members.keys()];
    // Resolve field numbers once, because later records may order their fields differently.
    const wanted = isResolved
      ? selectors
      : selectors.map((name) => names[findColumn(names, name)] ?? name);
    const missing = wanted.find((name) => !members.has(name));
    if (missing !== undefined) {
      return { problem: `missing ${quote(missing)}; found ${listNames(names)}`, hint: columnsHint };
    }
    selectors = wanted;
    isResolved = true;
    const [key = "", value = record] = wanted.map((name) => members.get(name));
    if (!/^["\d-]/.test(key)) {
      return { problem: `the key must be a string or a number, got ${quote(key)}` };
    }
    return build({ key: unquote(key), value: unquote(value) });
  };
}

/** Decodes a JSON string. Other JSON stays as written, so large numbers keep every digit. */
function unquote(json: string): string {
  return json.startsWith('"') ? String(JSON.parse(json)) : json;
}
