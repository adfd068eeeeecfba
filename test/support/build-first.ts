/**
 * Vitest global setup: rebuilds dist if a source file is newer, so that any test file can run
 * alone. Skips type checking for speed.
 */
import { existsSync, readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { execFileSync } from "./blocking-spawn.mjs";

const root = fileURLToPath(new URL("../..", import.meta.url));
const built = join(root, "dist", "native-free-engine", "index.js");
const script = join(root, "bin/build.mjs");

export function setup(): void {
  if (existsSync(built) && statSync(built).mtimeMs >= newestSourceMtimeMs()) return;
  execFileSync(process.execPath, [script], { stdio: "inherit" });
}

function newestSourceMtimeMs(): number {
  let newest = statSync(script).mtimeMs;
  for (const folder of ["src", "native-free-engine", "bin", "bench"]) {
    for (const name of readdirSync(join(root, folder), { recursive: true, encoding: "utf8" })) {
      if (!/\.(tsx?|css|html|svg)$/.test(name)) continue;
      newest = Math.max(newest, statSync(join(root, folder, name)).mtimeMs);
    }
  }
  return newest;
}
