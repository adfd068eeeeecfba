/** Tests the wire reader's shortcut for repeated text. */
import { expect, test } from "vitest";
import { tryDecode } from "../../../src/core/protocol/reader.ts";

const texts = ["", "cart", "card", "carts", "é", "Ã©"];

test.each(texts)("repeatedText reads %j whatever text was likely", (text) => {
  const bytes = Uint8Array.of(Buffer.byteLength(text), ...Buffer.from(text));
  for (const likely of texts)
    expect(tryDecode(bytes, (reader) => reader.repeatedText(likely))).toBe(text);
});

test("repeatedText refuses the Latin-1 encoding of the likely text", () => {
  expect(tryDecode(Uint8Array.of(1, 0xe9), (reader) => reader.repeatedText("é"))).toBeUndefined();
});
