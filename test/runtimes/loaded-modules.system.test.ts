/** Tests which modules a program loads from its start to its first write with `open`. */
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, onTestFinished, test } from "vitest";
import { preloadDelayMs } from "../../native-free-engine/base/lazy-package.ts";
import { execFileSync } from "../support/blocking-spawn.mjs";

interface Loaded {
  readonly elapsedMs: number;
  readonly builtins: readonly string[];
  /** The URL of each compiled script. */
  readonly scripts: readonly string[];
}

function newDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), "everwrite-modules-"));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

function firstWrite(...args: string[]): Loaded {
  const program = join(import.meta.dirname, "first-write.mjs");
  return JSON.parse(execFileSync(process.execPath, [program, ...args], { encoding: "utf8" }));
}

test("a new and a reopened directory load no network, TLS or Lua code before the first write", () => {
  const directory = newDirectory();
  for (const { elapsedMs, builtins, scripts } of [firstWrite(directory), firstWrite(directory)]) {
    expect(builtins).toContain("net");
    const packages = new Set(
      scripts.flatMap((url) => /.*\/node_modules\/([^/]+)/.exec(url)?.[1] ?? []),
    );
    // On a slow machine, the node can have started this long ago.
    if (elapsedMs >= preloadDelayMs) for (const name of ["piscina", "ws"]) packages.delete(name);
    else expect(builtins.filter((name) => /^(https?|http2|tls|zlib)$/.test(name))).toEqual([]);
    expect(packages).toEqual(new Set(["xxhash-wasm"]));

    const code = scripts
      .filter((url) => url.includes("/dist/chunks/"))
      .map((url) => readFileSync(fileURLToPath(url), "utf8"))
      .join();
    expect(code.includes("NodeServer")).toBe(true);
    expect(code.includes("liblua")).toBe(false);
  }
});

test("a program that keeps running loads Piscina before it needs a thread", () => {
  expect(() => firstWrite(newDirectory(), "wait")).not.toThrow();
});
