import { readFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "./root.ts";

/** The ID of the build in dist/. */
export const buildId = readFileSync(join(root, "dist/build-stamp"), "utf8").slice(0, 8);

export function chunkPath(name: string): string {
  return join(root, "dist/chunks", `${name}-${buildId}.js`);
}
