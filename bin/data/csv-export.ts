/**
 * The table that `export --format csv` writes: RFC 4180 with the columns "key" and "value". A cell
 * that a spreadsheet would evaluate as a formula gets a leading apostrophe, which `import` removes.
 */

import { type Encoding, encode, escapeBytes, tryDecodeUtf8 } from "../cli/bytes.ts";
import { CommandError } from "../cli/exit.ts";
import { mayBeConverted } from "./spreadsheet-cells.ts";

export const exportDelimiters = [",", ";", "|", "\t"];

/**
 * The byte order mark makes Excel read UTF-8. Spreadsheets quote both names or neither, so quoting
 * only one tells `import` that formulas are escaped, and the apostrophes of other files stay.
 */
export function csvHeader(delimiter: string): string {
  return `\ufeffkey${delimiter}"value"\r\n`;
}

/** Returns the delimiter if `head` starts with the header of an export. */
export function delimiterOfExport(head: Buffer): string | undefined {
  const start = head.toString("utf8", 0, 32);
  return exportDelimiters.find((delimiter) => start.startsWith(csvHeader(delimiter)));
}

/** Formats one row. Throws NOT_TEXT for data that `import` would not read back. */
export function csvRow(key: Uint8Array, value: Uint8Array, delimiter: string, encoding: Encoding) {
  const [keyText, valueText] = [key, value].map((bytes) => cellText(bytes, encoding));
  if (!keyText || valueText === undefined || (keyText + valueText).trim() === "") {
    const subject = `${valueText === undefined ? "the value of " : ""}key "${escapeBytes(key.subarray(0, 64))}"`;
    const options = key.length === 0 ? { hint: "use --format ndjson" } : {};
    throw new CommandError("NOT_TEXT", `${subject} cannot be represented in CSV`, options);
  }
  const first = resemblesHeader(keyText, valueText) ? `'${keyText}` : escapeFormula(keyText);
  return `${quoteCell(first)}${delimiter}${quoteCell(escapeFormula(valueText))}\r\n`;
}

/** True if a spreadsheet may change the cell. An apostrophe would protect it, but scripts read the file too. */
export function isUnprotected(bytes: Uint8Array, encoding: Encoding): boolean {
  const text = cellText(bytes, encoding) ?? "";
  return !needsEscape(text) && mayBeConverted(text);
}

/** Removes the apostrophes that `csvRow` added. */
export function unescapeRow(key: string, value: string): { key: string; value: string } {
  const isEscapedHeader = key.startsWith("'") && resemblesHeader(key, value);
  return {
    key: isEscapedHeader || isEscapedFormula(key) ? key.slice(1) : key,
    value: isEscapedFormula(value) ? value.slice(1) : value,
  };
}

/** True if a spreadsheet may evaluate the text. A negative number is not a formula. */
export function isFormula(text: string): boolean {
  return /^([\t\r]|\s*[-=+@＝＋－＠])/.test(text) && !/^-\d+(\.\d+)?$/.test(text);
}

export function isEscapedFormula(cell: string): boolean {
  return cell.startsWith("'") && needsEscape(cell.slice(1));
}

/** Text that looks escaped is escaped again, so that `import` can always remove one apostrophe. */
function needsEscape(text: string): boolean {
  return isFormula(text.replace(/^'+/, ""));
}

function escapeFormula(text: string): string {
  return needsEscape(text) ? `'${text}` : text;
}

/** `import` refuses a row that repeats the header. */
function resemblesHeader(key: string, value: string): boolean {
  return value.length === 5 && value.toLowerCase() === "value" && /^'*key$/.test(key.toLowerCase());
}

/** `import` refuses NUL, and removes a byte order mark from the start of every line. */
function cellText(bytes: Uint8Array, encoding: Encoding): string | undefined {
  if (encoding !== "text") return encode(bytes, encoding);
  const text = tryDecodeUtf8(bytes);
  // biome-ignore lint/suspicious/noControlCharactersInRegex: `import` refuses a line that ends in Ctrl-Z.
  return text === undefined || /\0|[\r\n]\ufeff|\x1a[\r\n]/.test(text) ? undefined : text;
}

/** Quotes every delimiter, because a spreadsheet may split at another one than the file's. */
function quoteCell(text: string): string {
  return /[",;|\p{Cc}]|^\s|\s$/u.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}
