/** Writes surface.txt from the released commit: `node test/compat/write-surface.mjs`. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { Build } from "./build.mjs";
import { buildReleased } from "./released.mjs";
import { collectSurface, sections } from "./surface.mjs";

const released = new Build(buildReleased());
const lines = [];
for (const section of sections) lines.push(...(await collectSurface(released, section)));
writeFileSync(join(import.meta.dirname, "surface.txt"), `${lines.join("\n")}\n`);
