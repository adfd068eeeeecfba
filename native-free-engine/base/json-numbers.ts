/**
 * Keeps the digits of stored JSON numbers across a read-modify-write. `JSON.parse` rounds a number to
 * the nearest double, so the ID 9223372036854775807 would be written back as 9223372036854776000.
 */

import { asBuffer } from "./bytes.ts";

/** A double keeps every number that has at most 15 digits and an exponent below 100. */
const longNumber = /\d[\d.]{15}|\d[eE][+-]?\d{3}/;
const stringOrNumber = /("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?|-?\d[\d.eE+-]*/g;

/**
 * Returns `text` with the stored digits of each number that has the same double and the same field
 * name as a number of the `replaced` values. Throws if `text` has a rounded number whose stored
 * digits are ambiguous, for example because two IDs of one array round to the same double.
 */
export function withStoredDigits(text: string, replaced: readonly Uint8Array[]): string {
  const stored = replaced.map((bytes) => asBuffer(bytes).toString());
  if (!stored.some((json) => longNumber.test(json))) return text;
  /** The stored spellings of each double, by field name. */
  const spellings = new Map<string, Set<string>>();
  const rounded = new Map<number, string>();
  for (const json of stored) {
    replaceNumbers(json, (digits, name) => {
      const number = Number(digits);
      if (!Number.isFinite(number)) throw roundingError(digits);
      const id = `${name}${number}`;
      spellings.set(id, (spellings.get(id) ?? new Set<string>()).add(digits));
      if (isRounded(digits, number)) rounded.set(number, digits);
      return digits;
    });
  }
  return replaceNumbers(text, (digits, name) => {
    const candidates = spellings.get(`${name}${digits}`);
    if (candidates?.size === 1) {
      const [spelling = digits] = candidates;
      return longNumber.test(spelling) ? spelling : digits;
    }
    const original = rounded.get(Number(digits));
    if (original !== undefined) throw roundingError(original);
    return digits;
  });
}

/** `name` is the last field name before the number, in the form of `JSON.stringify`. */
function replaceNumbers(json: string, replace: (digits: string, name: string) => string): string {
  let name = "";
  return json.replace(stringOrNumber, (token, string?: string, colon?: string) => {
    if (string === undefined) return replace(token, name);
    if (colon !== undefined)
      name = string.includes("\\") ? JSON.stringify(JSON.parse(string)) : string;
    return token;
  });
}

/** C and PHP print a double with 17 digits, such as 0.1 as 0.10000000000000001. Parsing that loses nothing. */
function isRounded(digits: string, number: number): boolean {
  const significant = significantDigits(digits);
  if (significant === significantDigits(`${number}`)) return false;
  return Number.isInteger(number) || significant !== significantDigits(number.toPrecision(17));
}

function significantDigits(number: string): string {
  const digits = number.replace(/[eE].*|[-.]/g, "");
  let end = digits.length;
  while (digits[end - 1] === "0") end--;
  return digits.slice(0, end).replace(/^0+/, "");
}

function roundingError(digits: string): Error {
  const number = digits.length > 64 ? `${digits.slice(0, 64)}...` : digits;
  return new Error(
    `the stored number ${number} would change to ${Number(digits)}; ` +
      'change other fields with patch, or edit the text with valueEncoding "utf8"',
  );
}
