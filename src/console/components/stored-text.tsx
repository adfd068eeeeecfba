/** Displays text that users wrote, with its invisible characters as highlighted escapes. */
import { escapeUnits, invisibleCharacter } from "../model/invisible.ts";

/** CRLF is an ordinary line break. Runs are bounded, because a regular expression's stack is. */
const invisibleRun = new RegExp(`((?:(?!\\r\\n)${invisibleCharacter.source}){1,256})`, "u");

export function StoredText({ text }: { text: string }) {
  const parts = text.split(invisibleRun);
  return <>{parts.map((part, i) => (i % 2 ? <mark key={i}>{escapeUnits(part)}</mark> : part))}</>;
}
