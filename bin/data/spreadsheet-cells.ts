/** Predicts which cells of a CSV export change when a spreadsheet opens and saves the file. */

/** A spreadsheet may save a longer number rounded, or with an exponent. */
const stableNumberLengthMax = 11;
const stableNumber = /^(?!-0$|-?0\.0000)-?(0|[1-9]\d*)(\.\d*[1-9])?$/;
const months =
  /jan(uary)?|feb(ruary)?|mar(ch)?|apr(il)?|may|june?|july?|aug(ust)?|sep(t(ember)?)?|oct(ober)?|(nov|dec)(ember)?/i;
/** An exponent, the letters of an ISO time, or AM and PM. */
const numericLetters = /(?<=[\d.])(e(?=[-+]?\d)|t(?=\d)|z$| ?[ap]m?$)/gi;

/** True for text that a spreadsheet reads as a number, date, time or boolean, and writes in another form. */
export function mayBeConverted(text: string): boolean {
  if (stableNumber.test(text)) return text.length > stableNumberLengthMax;
  if (/^\s*(true|false)\s*$/i.test(text)) return text !== "TRUE" && text !== "FALSE";
  // Saves the replacements for JSON values.
  if (/^[{["]/.test(text) || !/\p{Nd}/u.test(text)) return false;
  // Search for another character. With the `u` flag, a repetition needs stack space for each match.
  return !/[^-+.,:/%()\s\p{Nd}\p{Sc}]/u.test(text.replace(months, "").replace(numericLetters, ""));
}
