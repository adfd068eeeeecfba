/** Checks the syntax of JSON text without building its values, so it needs no limits. */

const literal = /-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null/y;
// biome-ignore lint/suspicious/noControlCharactersInRegex: JSON strings must not contain them.
const unescapedRun = /[^"\\\x00-\x1f]*/y;
const escapeSequence = /\\(?:["\\/bfnrt]|u[\da-fA-F]{4})/y;

/** Accepts the same texts as JSON.parse. Uses one byte outside the heap per level of nesting. */
export function scanForSyntaxError(text: string): string | undefined {
  const isObjectAt = new Uint8Array(text.length);
  let depth = 0;
  let at = 0;
  const match = (pattern: RegExp): boolean => {
    pattern.lastIndex = at;
    if (!pattern.test(text)) return false;
    at = pattern.lastIndex;
    return true;
  };
  const accept = (character: string): boolean => {
    at = skipWhitespace(text, at);
    if (text[at] !== character) return false;
    at += 1;
    return true;
  };
  const acceptRestOfString = (): boolean => {
    do match(unescapedRun);
    while (match(escapeSequence));
    return text[at] === '"' && accept('"');
  };
  const error = (): string =>
    at < text.length ? `unexpected character at position ${at}` : "unexpected end of input";
  for (;;) {
    const needsName = depth > 0 && isObjectAt[depth - 1] === 1;
    if (needsName && !(accept('"') && acceptRestOfString() && accept(":"))) return error();
    const isObject = accept("{");
    if (isObject || accept("[")) {
      if (!accept(isObject ? "}" : "]")) {
        isObjectAt[depth++] = Number(isObject);
        continue;
      }
    } else if (!(accept('"') ? acceptRestOfString() : match(literal))) return error();
    while (depth > 0 && accept(isObjectAt[depth - 1] === 1 ? "}" : "]")) depth -= 1;
    if (depth === 0) break;
    if (!accept(",")) return error();
  }
  at = skipWhitespace(text, at);
  return at === text.length ? undefined : error();
}

export function skipWhitespace(text: string, at: number): number {
  let next = at;
  while (text.charCodeAt(next) <= 0x20 && " \t\r\n".includes(text[next]!)) next += 1;
  return next;
}
