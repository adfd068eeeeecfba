/** Escapes the characters that a browser would hide, or that would reorder the text around them. */

const layout = String.raw`[\t\n]`;
/** Joiners and variation selectors are part of emoji and of Persian and Indic words. */
const joiner = String.raw`(?<=\P{ASCII})[\u200c\u200d\ufe0e\ufe0f]|\ufe0f\u20e3`;
const hidden = String.raw`[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]`;

export const invisibleCharacter = new RegExp(`(?!${layout}|${joiner})${hidden}`, "gu");

/** Returns `\uXXXX` for each UTF-16 code unit, as JSON does. */
export function escapeUnits(text: string): string {
  return text.replace(/./gs, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** Also escapes a backslash that would read as an escape, so that `unescapeText` is the inverse. */
export function escapeText(text: string): string {
  return text
    .replace(/\\(?=u[0-9a-fA-F]{4})/g, escapeUnits)
    .replace(invisibleCharacter, escapeUnits);
}

export function unescapeText(text: string): string {
  return text.replace(/\\u([0-9a-fA-F]{4})/g, (_, hex) =>
    String.fromCharCode(Number.parseInt(hex, 16)),
  );
}
