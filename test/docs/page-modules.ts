/** Imports a `// NAME.ts` block of the manual. The block may import only types from the package. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { root } from "../support/root.ts";

export function importModuleOf(page: string, name: string) {
  const [, rest] = readFileSync(join(root, page), "utf8").split(`\`\`\`ts\n// ${name}\n`);
  const directory = mkdtempSync(join(tmpdir(), "everwrite-page-"));
  writeFileSync(join(directory, name), rest!.split("```")[0]!);
  return import(join(directory, name)).finally(() => rmSync(directory, { recursive: true }));
}
