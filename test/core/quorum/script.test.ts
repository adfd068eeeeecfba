/**
 * Replays each file in ./scripts and compares the result with the transcript after its `---` line.
 * Run with REWRITE=1 to regenerate the transcripts, then review the diff.
 */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { describe, expect, test } from "vitest";
import { replay } from "./quorum-script.ts";

const folder = fileURLToPath(new URL("./scripts/", import.meta.url));
const separator = "---\n";

describe("scripts", () => {
  for (const file of readdirSync(folder).filter((name) => name.endsWith(".txt"))) {
    const text = readFileSync(folder + file, "utf8");
    const at = text.indexOf(separator);
    const input = at === -1 ? text : text.slice(0, at);
    const title = /^# (.*)/.exec(text)?.[1] ?? file;
    test(`${title} (${file})`, () => {
      const transcript = replay(input);
      if (process.env["REWRITE"] === "1")
        writeFileSync(folder + file, input + separator + transcript);
      else expect(transcript).toBe(text.slice(at + separator.length));
    });
  }
});
