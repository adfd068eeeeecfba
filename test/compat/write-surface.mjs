/**
 * `node test/compat/write-surface.mjs` writes the public API and CLI names of release 0.1.0 to
 * surface.txt.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { Build } from "./build.mjs";
import { buildReleased } from "./released.mjs";
import { collectSurface, sections } from "./surface.mjs";

const released = new Build(buildReleased());
const lines = [];
for (const section of sections) lines.push(...(await collectSurface(released, section)));
writeFileSync(join(import.meta.dirname, "surface.txt"), `${lines.join("\n")}\n`);
