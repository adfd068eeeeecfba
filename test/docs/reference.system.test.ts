/** Checks the generated reference pages against the code. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { generatePages } from "./generate.mjs";

test("generated pages are current", async () => {
  for (const [name, text] of Object.entries(await generatePages())) {
    const committed = readFileSync(new URL(`../../docs/${name}`, import.meta.url), "utf8");
    expect.soft(committed, `docs/${name} is stale; run npm run docs`).toBe(text);
  }
});
