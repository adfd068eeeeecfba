/** `node test/compat/write-surface.mjs` writes the public names of the previous release to surface.txt. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { Build } from "./build.mjs";
import { buildReleased } from "./released.mjs";
import { collectSurface, sections } from "./surface.mjs";

const path = join(import.meta.dirname, "surface.txt");
const released = new Build(buildReleased());
const lines = [];
for (const section of sections) lines.push(...(await collectSurface(released, section)));
writeFileSync(path, `${lines.join("\n")}\n`);
