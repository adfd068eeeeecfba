/**
 * Vitest global setup: rebuilds dist/ unless it is current, so that any test file can run alone.
 * Skips type checking for speed.
 */
import { join } from "node:path";
import { execFileSync } from "./blocking-spawn.mjs";
import { root } from "./root.ts";

export function setup(): void {
  execFileSync(process.execPath, [join(root, "bin/build.mjs")], { stdio: "inherit" });
}
