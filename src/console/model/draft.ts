/** A value that is being edited, in a format that preserves all of its bytes. */
import { valueBytesMax } from "../../core/base/limits.ts";
import { type Bytes, decodeEditableText, encodeText, formatHex, parseHex } from "./bytes.ts";
import { formatNumber, formatSize } from "./format.ts";

export type Draft =
  | { readonly format: "Text" | "Hex"; readonly text: string }
  | { readonly format: "File"; readonly bytes: Bytes };

/** Larger values open without a textarea, because typing in one would be slow. */
const inlineBytesMax = 128 << 10;

export function createDraft(bytes: Bytes, format = defaultFormat(bytes)): Draft {
  if (format === "File") return { format, bytes };
  const text = format === "Hex" ? formatHex(bytes) : decodeEditableText(bytes);
  if (text === undefined) {
    throw new Error("A text field would change this value's binary data or CR bytes. Use hex.");
  }
  return { format, text };
}

function defaultFormat(bytes: Bytes): Draft["format"] {
  if (bytes.length > inlineBytesMax) return "File";
  return decodeEditableText(bytes) === undefined ? "Hex" : "Text";
}

export function draftBytes(draft: Draft): Bytes {
  if (draft.format === "File") return draft.bytes;
  return draft.format === "Hex" ? parseHex(draft.text) : encodeText(draft.text);
}

export function checkValueSize(size: number): void {
  if (size <= valueBytesMax) return;
  throw new Error(
    `The value is ${formatNumber(size)} bytes, over the limit of ${formatSize(valueBytesMax)}. ` +
      "Split it across several keys.",
  );
}
