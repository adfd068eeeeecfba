/** Makes stored text safe to print on a terminal. Used by kvctl's output and by a node's log. */

/**
 * Control characters, line separators and format characters such as bidirectional overrides. Tab
 * and LF are layout, and the two zero-width joiners are part of emoji and of Persian words.
 */
const controls = /(?![\t\n]|\u200c|\u200d)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

/** Replaces control characters with `\uXXXX`. Compact JSON stays valid and keeps its value. */
export function escapeControls(text: string): string {
  const escapeUnit = (unit: string) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return text.replace(controls, (character) => character.split("").map(escapeUnit).join(""));
}
