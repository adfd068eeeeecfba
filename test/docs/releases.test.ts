/** The manual describes the current release. Only a few pages may name an earlier one. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { root } from "../support/root.ts";

const mayNameReleases = new Set(["upgrading.md", "upgrading-older.md"]);
const internals = readdirSync(join(root, "docs/internals")).map((name) => `internals/${name}`);
const pages = [...readdirSync(join(root, "docs")), ...internals]
  .filter((name) => name.endsWith(".md") && !mayNameReleases.has(name))
  .map((name) => `docs/${name}`);

test("caveats about earlier releases are on the upgrade pages", () => {
  const lines = ["README.md", ...pages].flatMap((path) =>
    readFileSync(join(root, path), "utf8")
      .split("\n")
      .map((line) => `${path}: ${line}`),
  );
  expect(lines.length).toBeGreaterThan(1_000);
  expect(lines.filter((line) => /(?<![\d.])0\.[1-3]\.0(?!\.?\d)/.test(line))).toEqual([]);
});
