/** Installs the packed package as an application does. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { execFileSync } from "./blocking-spawn.mjs";
import { root } from "./root.ts";

/**
 * Packs the current build, and installs it in the empty `directory` without development or optional
 * dependencies. Returns the paths in the tarball.
 */
export function installPackage(directory: string): string[] {
  const listed = npm(root, "pack", "--ignore-scripts", "--json", "--pack-destination", directory);
  const [{ filename, files }] = JSON.parse(listed) as [
    { filename: string; files: { path: string }[] },
  ];
  writeFileSync(join(directory, "package.json"), '{ "name": "user", "private": true }\n');
  const flags = ["--omit=dev", "--omit=optional", "--no-audit", "--no-fund", "--prefer-offline"];
  npm(directory, "install", ...flags, join(directory, filename));
  return files.map(({ path }) => path);
}

function npm(cwd: string, ...args: readonly string[]): string {
  return execFileSync("npm", ["--loglevel=error", ...args], {
    cwd,
    encoding: "utf8",
    stdio: "pipe",
  });
}
