/**
 * JSON parser for settings files that rejects duplicate fields. JSON.parse keeps the last
 * duplicate, so a reviewer and the node could read one file differently. That kind of ambiguity
 * allowed privilege escalation in CouchDB.
 *
 * The syntax is checked here too, because many errors of JSON.parse have no position and quote the
 * file, which may hold a secret.
 */

import { documentJsonLimits, parseBoundedJson } from "../../core/base/json-limits.ts";

/** The checker recurses, and reports where the nesting becomes too deep. */
const depthMax = documentJsonLimits.depth;

const whitespacePattern = /[ \t\r\n]*/y;
const scalarPattern = /true|false|null|-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?/y;
/** Characters that a string may contain without an escape: all but controls, `"` and `\`. */
const unescapedPattern = /[ !#-[\]-\uffff]*/y;
const escapePattern = /\\(["\\/bfnrt]|u[\da-fA-F]{4})/y;

/**
 * Throws a SyntaxError with the line and column for invalid JSON, duplicate fields or excessive
 * nesting, and without a position for too many elements.
 */
export function parseStrictJson(text: string): unknown {
  // Detect comment lines. The pattern cannot match inside a JSON string, which never spans lines.
  const comment = text.split("\n").findIndex((line) => /^\s*(#|\/[/*])/.test(line));
  if (comment >= 0) {
    throw new SyntaxError(`line ${comment + 1} is a comment, which JSON does not allow; remove it`);
  }
  new JsonChecker(text).checkDocument();
  return parseBoundedJson(text);
}

class JsonChecker {
  readonly #text: string;
  #offset = 0;

  constructor(text: string) {
    this.#text = text;
  }

  checkDocument(): void {
    this.#checkValue(1);
    if (this.#peek() !== undefined) throw this.#expected("the end of the file");
  }

  #checkValue(depth: number): void {
    const first = this.#peek();
    if (first === '"') this.#readString();
    else if (first === "{" || first === "[") {
      if (depth > depthMax) throw this.#error(`JSON is nested more than ${depthMax} levels deep`);
      this.#offset += 1;
      this.#checkItems(first === "{" ? "}" : "]", depth);
    } else if (!this.#skip(scalarPattern)) throw this.#expected("a value");
  }

  /** Checks the fields of an object or the elements of an array, up to the closing bracket. */
  #checkItems(close: "}" | "]", depth: number): void {
    if (this.#accept(close)) return;
    const names = new Set<string>();
    do {
      if (close === "}") this.#checkName(names);
      this.#checkValue(depth + 1);
    } while (this.#accept(","));
    if (!this.#accept(close)) throw this.#expected(`"," or "${close}"`);
  }

  #checkName(names: Set<string>): void {
    if (this.#peek() !== '"') throw this.#expected("a field name in double quotes");
    const start = this.#offset;
    const name = this.#readString();
    if (names.has(name))
      throw this.#error(`the field ${JSON.stringify(name)} appears twice`, start);
    names.add(name);
    if (!this.#accept(":")) throw this.#expected('":"');
  }

  #readString(): string {
    const start = this.#offset;
    this.#offset += 1;
    do this.#skip(unescapedPattern);
    while (this.#skip(escapePattern));
    const next = this.#text[this.#offset];
    if (next === "\\") throw this.#error("invalid JSON: unknown escape; write a backslash as \\\\");
    if (next !== '"') throw this.#expected("a closing double quote");
    this.#offset += 1;
    return String(JSON.parse(this.#text.slice(start, this.#offset)));
  }

  /** Skips whitespace and returns the next character. */
  #peek(): string | undefined {
    this.#skip(whitespacePattern);
    return this.#text[this.#offset];
  }

  #accept(character: string): boolean {
    if (this.#peek() !== character) return false;
    this.#offset += 1;
    return true;
  }

  #skip(pattern: RegExp): boolean {
    pattern.lastIndex = this.#offset;
    if (!pattern.test(this.#text)) return false;
    this.#offset = pattern.lastIndex;
    return true;
  }

  #expected(what: string): SyntaxError {
    const ending = this.#offset === this.#text.length ? ", but the file ends" : "";
    return this.#error(`invalid JSON: expected ${what}${ending}`);
  }

  #error(problem: string, offset = this.#offset): SyntaxError {
    const lines = this.#text.slice(0, offset).split(/\r\n?|\n/);
    const column = [...(lines.at(-1) ?? "")].length + 1;
    return new SyntaxError(`${problem} (line ${lines.length}, column ${column})`);
  }
}
