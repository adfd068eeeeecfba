import * as fc from "fast-check";
import { expect, test } from "vitest";
import { joinObject, patchValue, splitObject } from "../../../src/core/updates/patch.ts";
import { seed } from "../../support/random.ts";

function patched(value: string | undefined, patch: string) {
  const outcome = patchValue(
    value === undefined ? undefined : Buffer.from(value),
    Buffer.from(patch),
  );
  return outcome.kind === "failed"
    ? outcome.code
    : outcome.value && Buffer.from(outcome.value).toString();
}

test("splitting and joining keeps any JSON object, with any indentation", async () => {
  const name = fc.oneof(
    fc.string({ unit: "binary" }),
    fc.constantFrom("", '"', "\\", "\ud800", "a:b,}"),
  );
  await fc.assert(
    fc.property(fc.dictionary(name, fc.jsonValue()), fc.nat(3), (object, indent) => {
      const text = JSON.stringify(object, undefined, indent);
      const joined = joinObject(splitObject(Buffer.from(text))!);
      expect(JSON.parse(Buffer.from(joined).toString())).toEqual(JSON.parse(text));
    }),
    { seed },
  );
});

test.each([
  [undefined, '{"b": 1.0, "a": 12345678901234567890}', '{"a":12345678901234567890,"b":1.0}'],
  ['{"a":{"x":1},"b":2}', '{"a":{"y":null},"b":null}', '{"a":{"y":null}}'],
  ['{"a":1}', '{"\\u0061":2,"c":1,"c":null}', '{"a":2}'],
  ['{"a":null}', '{"b":"null"}', '{"a":null,"b":"null"}'],
  ['{"a":1}', '{"a":null}', "{}"],
  [undefined, '{"a":null}', undefined],
  ["[1]", '{"a":1}', "WRONG_TYPE"],
  ['{"a":', '{"a":1}', "WRONG_TYPE"],
  ['{"type":"pn-counter","up":{},"down":{}}', '{"a":1}', "WRONG_TYPE"],
  ['{"type":"pn-counter","z":1}', '{"z":null}', '{"type":"pn-counter"}'],
  ["{}", "[]", "INVALID_ARGUMENT"],
  ["{}", '{"a"}', "INVALID_ARGUMENT"],
  ["{}", '{"a",1}', "INVALID_ARGUMENT"],
  ["{}", '{"a":1:"b":2}', "INVALID_ARGUMENT"],
  ["{}", '{"a":1]}', "INVALID_ARGUMENT"],
  ["{}", "{1:2}", "INVALID_ARGUMENT"],
  ["{}", "", "INVALID_ARGUMENT"],
  ["{}", '{"a":1,}', "INVALID_ARGUMENT"],
])("%s patched with %s gives %s", (value, patch, expected) => {
  expect(patched(value, patch)).toBe(expected);
});

test("an object may have exactly 1 MiB", () => {
  const patchOf = (length: number) => JSON.stringify({ "é😀": "x".repeat(length) });
  const fitting = (1 << 20) - Buffer.byteLength('{"a":1,"é😀":""}');
  expect(Buffer.byteLength(patched('{"a":1}', patchOf(fitting))!)).toBe(1 << 20);
  expect(patched('{"a":1}', patchOf(fitting + 1))).toBe("VALUE_TOO_LARGE");
});

test("text is split exactly if JSON.parse reads it as an object", async () => {
  const tokens = fc.constantFrom(...'{}[]:,, "\\1', '"a"', '"a":1', '"\\u0061"', "null");
  const check = (inner: string[], end: string) => {
    const text = `{${inner.join("")}${end}`;
    const fields = splitObject(Buffer.from(text));
    if (fields === undefined) expect(() => JSON.parse(text)).toThrow();
    else expect(JSON.parse(Buffer.from(joinObject(fields)).toString())).toEqual(JSON.parse(text));
  };
  const ends = fc.constantFrom("}", "}", "]", "} ", "");
  await fc.assert(fc.property(fc.array(tokens, { maxLength: 5 }), ends, check), {
    seed,
    numRuns: 3_000,
  });
});
