import { expect, test } from "vitest";
import { parseStrictJson } from "../../../src/server/config/strict-json.ts";

test.each([
  ['{\n  "n": 3\n  "r": 2\n}', 'expected "," or the closing bracket (line 3, column 3)'],
  ['{\r\n  "n": 3,\r\n}', "expected a field name in double quotes (line 3, column 1)"],
  ['{\n  "join": ["a",]\n}', "expected a value (line 2, column 16)"],
  ['{\n  "dc": west\n}', "text in straight double quotes (line 2, column 9)"],
  ['{ "data": "C:\\data" }', "write a backslash as \\\\ (line 1, column 11)"],
  ['{ "dc": "west\n}', "no closing double quote (line 1, column 9)"],
  ['{ "n": 3', 'expected "}", but the file ends (line 1, column 9)'],
  ["{}\n{}", "expected the end of the file (line 2, column 1)"],
  ['{ "n": 1,\n "\\u006e": 2 }', 'the field "n" appears twice (line 2, column 2)'],
  ['{ "data": "C:\\users" }', "write a backslash as \\\\ (line 1, column 11)"],
  ['{\r  # replicas\r  "n": 3 }', "remove the comment (line 2, column 3)"],
  ['{ "n": 3 /* replicas */ }', "remove the comment (line 1, column 10)"],
  [`\n${"[".repeat(65)}`, "nested more than 64 levels deep (line 2, column 65)"],
])("the error for %j gives the line and column", (text, message) => {
  expect(() => parseStrictJson(text)).toThrow(message);
});

test("a field called __proto__ and a lone surrogate are kept", () => {
  const parsed = parseStrictJson('{"__proto__":{"role":"admin"},"name":"\\ud800"}');
  expect(Object.entries(parsed as object)).toEqual([
    ["__proto__", { role: "admin" }],
    ["name", "\ud800"],
  ]);
});

test("every one-character edit is accepted only if JSON.parse accepts it, or has a position", () => {
  const valid = '{"ab":[-1.5e+3,0,true,null,"é\\n\\u00e9😀"],\n"wxyz":{}}';
  const outcome = (parse: () => unknown): unknown => {
    try {
      return parse();
    } catch (error) {
      return error;
    }
  };
  for (let at = 0; at < valid.length; at++) {
    for (const character of ["", ...' \t\v\u00a0\u2028\ufeff"\\,:{}[]/0-.ex']) {
      const text = valid.slice(0, at) + character + valid.slice(at + 1);
      const expected = outcome(() => JSON.parse(text));
      const actual = outcome(() => parseStrictJson(text));
      if (expected instanceof Error) expect(String(actual)).toMatch(/line \d+, column \d+/);
      else expect(actual).toEqual(expected);
    }
  }
});
