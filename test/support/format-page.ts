/** Extracts the byte examples from docs/formats so that tests can compare them with the codecs. */
import { readFileSync } from "node:fs";

/**
 * Returns the concatenated bytes of all code blocks labelled `name` in a Markdown file. In a hex
 * block, each line starts with its offset, and a `*` line repeats the previous byte up to the next
 * offset. A JSON block is minified first.
 */
export function bytesInPage(name: string, path = "docs/formats/engine.md"): Uint8Array {
  const bytes: number[] = [];
  for (const [, kind, fence, body = ""] of textOfPage(path).matchAll(
    /```(hex|json) (\S+)\n([^`]*)\n```/g,
  )) {
    if (fence !== name) continue;
    if (kind === "json") bytes.push(...Buffer.from(JSON.stringify(JSON.parse(body))));
    else addHex(bytes, body);
  }
  return Uint8Array.from(bytes);
}

export function textOfPage(path: string): string {
  return readFileSync(new URL(`../../${path}`, import.meta.url), "utf8");
}

export function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex");
}

function addHex(bytes: number[], body: string): void {
  let repeats = false;
  for (const line of body.split("\n")) {
    const [first = "", ...digits] = (line.split(";")[0] ?? "").trim().split(/\s+/);
    if (first === "*") {
      repeats = true;
      continue;
    }
    const offset = Number.parseInt(first, 16);
    while (repeats && bytes.length < offset) bytes.push(bytes.at(-1) ?? 0);
    repeats = false;
    if (offset !== bytes.length)
      throw new Error(`expected offset ${bytes.length} in hex line: ${line}`);
    bytes.push(...digits.map((digit) => Number.parseInt(digit, 16)));
  }
}
