/** Tests when the build may be skipped. */
import { mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { BuildStamp } from "../bin/build-stamp.mjs";

let root = "";

function write(path: string, text = "changed"): void {
  mkdirSync(dirname(join(root, path)), { recursive: true });
  writeFileSync(join(root, path), text);
}

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), "everwrite-stamp-"));
  for (const path of ["src/a.ts", "package.json", "dist/src/a.js"]) write(path, "initial");
  new BuildStamp(root).write();
});

afterEach(() => rmSync(root, { recursive: true }));

test.each([
  ["a source is edited", () => write("src/a.ts")],
  ["a source is added", () => write("src/console/static/a.css")],
  ["a source is renamed", () => renameSync(join(root, "src/a.ts"), join(root, "src/b.ts"))],
  ["a source is deleted", () => rmSync(join(root, "src/a.ts"))],
  ["package.json is edited", () => write("package.json")],
  ["a package is installed", () => write("node_modules/.package-lock.json")],
  ["an output is edited", () => write("dist/src/a.js")],
  ["an output is deleted", () => rmSync(join(root, "dist/src/a.js"))],
  ["a declaration loses its source", () => write("dist/src/gone.d.ts")],
  ["dist/ is deleted", () => rmSync(join(root, "dist"), { recursive: true })],
])("the build is stale after %s", (_, change) => {
  change();
  expect(new BuildStamp(root).isCurrent()).toBe(false);
});

test("the build is stale if a source was edited while it ran", () => {
  const stamp = new BuildStamp(root);
  write("src/a.ts");
  stamp.write();
  expect(new BuildStamp(root).isCurrent()).toBe(false);
});

test("tests, benchmark results and the output of tsc leave the build current", () => {
  const paths = ["test/a.ts", "bench/results/a.json", "dist/src/a.d.ts", "dist/a.tsbuildinfo"];
  for (const path of paths) write(path);
  expect(new BuildStamp(root).isCurrent()).toBe(true);
});
