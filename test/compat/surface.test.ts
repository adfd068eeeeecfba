/**
 * Tests that every public API and CLI name of the released version still exists. surface.txt is
 * generated from the release: if this test fails, restore the missing name instead of editing that
 * file.
 */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { Build } from "./build.mjs";
import { collectSurface, sections } from "./surface.mjs";

const snapshot = readFileSync(new URL("surface.txt", import.meta.url), "utf8").split("\n");

test.each(sections)("every released name is still present: %s", async (section) => {
  const released = snapshot.filter((line) => line.startsWith(`${section} `)).flatMap(splitNames);
  const current = new Set((await collectSurface(new Build(), section)).flatMap(splitNames));
  expect(released).not.toEqual([]);
  expect(released.filter((name) => !current.has(name))).toEqual([]);
});

/** Turns `path: a b` into `path: a` and `path: b`. */
function splitNames(line: string): string[] {
  const [path, names = ""] = line.split(": ");
  return names.split(" ").map((name) => `${path}: ${name}`);
}
