/** Lists the repository's files without loading the TypeScript compiler. */
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { root } from "./root.ts";

export const allFolders = ["bin", "bench", "examples", "src", "native-free-engine", "test"];

/** The build output, caches and results that .gitignore names, and the .git file of a worktree. */
const ignored =
  /(^|\/)node_modules\/|^bench\/results\/|\.(tgz|cpuprofile)$|^\.git$|(^|\/)\.(DS_Store$|_)/;

/** Returns the repository's files, relative to its root. Needs no git, so it works in an archive. */
export function repositoryFiles(): string[] {
  const nested = [...allFolders, "docs", ".ci", ".github"].flatMap((folder) =>
    readdirSync(join(root, folder), { recursive: true, encoding: "utf8" }).map(
      (name) => `${folder}/${name.replaceAll("\\", "/")}`,
    ),
  );
  return [...readdirSync(root), ...nested].filter(
    (path) => !ignored.test(path) && statSync(join(root, path)).isFile(),
  );
}
