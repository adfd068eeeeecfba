/**
 * `node test/compat/write-surface.mjs` adds the public names of the newest release to surface.txt.
 * It keeps the names of earlier releases.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Build } from "./build.mjs";
import { buildReleased, releasedVersions } from "./released.mjs";
import { collectSurface, sections } from "./surface.mjs";

const path = join(import.meta.dirname, "surface.txt");
const earlier = readFileSync(path, "utf8").split("\n");
const released = new Build(buildReleased(releasedVersions.at(-1)));
const lines = [];
for (const section of sections) {
  const known = earlier.filter((line) => line.startsWith(`${section} `));
  lines.push(...(await collectSurface(released, section, known)));
}
writeFileSync(path, `${lines.join("\n")}\n`);
