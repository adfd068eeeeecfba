/** Checks the generated reference pages against the code. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { checkConfig } from "../../src/server/config/config.ts";
import { defaults } from "./configuration.mjs";
import { generatePages } from "./generate.mjs";

test("generated pages are current", async () => {
  for (const [name, text] of Object.entries(await generatePages())) {
    const committed = readFileSync(new URL(`../../docs/${name}`, import.meta.url), "utf8");
    expect.soft(committed, `docs/${name} is stale; run npm run docs`).toBe(text);
  }
});

test("documented defaults match the settings schema", async () => {
  const { data: _, ...settings } = await checkConfig({ data: "unused" });
  for (const [name, value] of Object.entries(settings)) {
    const text = typeof value === "string" ? value : JSON.stringify(value);
    expect(defaults[name], name).toContain(`\`${text}\``);
  }
});
