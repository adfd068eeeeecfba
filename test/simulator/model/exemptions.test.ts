import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { exemptionTable } from "./exemption-table.ts";

test.each(Object.entries(exemptionTable))(
  "the manual permits exemption %s",
  (_, { page, sentence }) => {
    const text = readFileSync(new URL(`../../../docs/${page}`, import.meta.url), "utf8");
    expect(text.replace(/\s+/g, " ").includes(sentence), `${page} lacks: ${sentence}`).toBe(true);
  },
);
