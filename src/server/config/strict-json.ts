/**
 * JSON parser for settings files that rejects duplicate fields. JSON.parse keeps the last
 * duplicate, so a reviewer and the node could read one file differently. That kind of ambiguity
 * allowed privilege escalation in CouchDB.
 */

/** Maximum JSON nesting depth. Prevents a stack overflow when an error message prints the value. */
const depthMax = 64;

/** Throws a SyntaxError for invalid JSON, duplicate fields or excessive nesting. */
export function parseStrictJson(text: string): unknown {
  // Detect comment lines. The pattern cannot match inside a JSON string, which never spans lines.
  const comment = text.split("\n").findIndex((line) => /^\s*(#|\/[/*])/.test(line));
  if (comment >= 0) {
    throw new SyntaxError(`line ${comment + 1} is a comment, which JSON does not allow; remove it`);
  }
  const value: unknown = JSON.parse(text);
  const field = findDuplicateField(text);
  if (field === undefined) return value;
  throw new SyntaxError(`the field ${JSON.stringify(field)} appears twice`);
}

/** Returns the first field name that an object repeats, if any. `text` must be valid JSON. */
function findDuplicateField(text: string): string | undefined {
  const stack: (Set<string> | undefined)[] = [];
  let isNameNext = false;
  for (const [token] of text.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],]/g)) {
    if (token === "{" || token === "[") {
      stack.push(token === "{" ? new Set() : undefined);
      if (stack.length > depthMax)
        throw new SyntaxError(`JSON is nested more than ${depthMax} levels deep`);
      isNameNext = token === "{";
      continue;
    }
    const names = stack.at(-1);
    if (token === "}" || token === "]") stack.pop();
    else if (token === ",") {
      isNameNext = names !== undefined;
      continue;
    } else if (isNameNext && names !== undefined) {
      const name = JSON.parse(token) as string;
      if (names.has(name)) return name;
      names.add(name);
    }
    isNameNext = false;
  }
  return undefined;
}
