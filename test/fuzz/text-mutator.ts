/**
 * Text mutations: replaced characters and values, duplicate JSON members, splicing, and rarely a
 * very long or deeply nested value.
 */
import { pick } from "../support/random.ts";

const characters = [...'{}[]",:\\0aA9-_ \n\r\té\u0000%/+.@=\u{1f600}\ud800\u2028\ufeff'];
const values = [
  ...["null", "true", "0", "-0", "-1", "1", "1.5", "1e999", "-1e999", "9007199254740993"],
  "1e-7",
  '""',
  '"\\ud800"',
  '"\\u0000"',
  '"__proto__"',
  "[]",
  "{}",
  "[[]]",
  "[null]",
  '{"__proto__":{"a":1}}',
  '{"length":4294967295}',
  "NaN",
  "0x10",
  "01",
  "4294967296",
];
const tokenPattern = /"(?:[^"\\]|\\.)*"|[A-Za-z0-9._+-]+/g;
const memberPattern = /"[^"]*"\s*:\s*(?:"[^"]*"|[\w.-]+)/g;
const mutationsPerHugeValue = 2000;
const hugeValueLength = 60_000;

export function mutateText(random: () => number, samples: readonly string[]): string {
  let text = oneOf(random, samples);
  for (let changes = 1 + pick(random, 3); changes > 0; changes--) {
    text = mutateOnce(random, text, samples);
  }
  return text;
}

export function oneOf(random: () => number, list: readonly string[]): string {
  return list[pick(random, list.length)] ?? "";
}

function mutateOnce(random: () => number, text: string, samples: readonly string[]): string {
  const at = pick(random, text.length + 1);
  const length = pick(random, 12);
  if (pick(random, mutationsPerHugeValue) === 0) return insertHugeValue(random, text);
  switch (pick(random, 9)) {
    case 0:
      return text.slice(0, at) + oneOf(random, characters) + text.slice(at);
    case 1:
      return text.slice(0, at) + oneOf(random, characters) + text.slice(at + 1);
    case 2:
      return text.slice(0, at) + text.slice(at + length);
    case 3:
      return text.slice(0, at) + text.slice(at, at + length).repeat(2) + text.slice(at + length);
    case 4:
      return text.slice(0, at);
    case 5: {
      const other = oneOf(random, samples);
      return text.slice(0, at) + other.slice(pick(random, other.length + 1));
    }
    case 6:
      return replaceRandomMatch(random, text, memberPattern, (found) => `${found},${found}`);
    default:
      return replaceRandomMatch(random, text, tokenPattern, () => oneOf(random, values));
  }
}

function replaceRandomMatch(
  random: () => number,
  text: string,
  pattern: RegExp,
  replace: (found: string) => string,
): string {
  const found = [...text.matchAll(pattern)];
  const one = found[pick(random, found.length)];
  if (one === undefined) return text;
  const [match] = one;
  return text.slice(0, one.index) + replace(match) + text.slice(one.index + match.length);
}

/** Replaces a token with a very long or deeply nested value. */
function insertHugeValue(random: () => number, text: string): string {
  const half = hugeValueLength / 2;
  const hugeValues = [
    `"${"x".repeat(hugeValueLength)}"`,
    "[".repeat(half) + "]".repeat(half),
    `${'{"a":'.repeat(half / 4)}1${"}".repeat(half / 4)}`,
    "9".repeat(hugeValueLength),
    `"${"\\u0041".repeat(hugeValueLength / 6)}"`,
    "[".repeat(hugeValueLength),
  ];
  return replaceRandomMatch(random, text, tokenPattern, () => oneOf(random, hugeValues));
}
