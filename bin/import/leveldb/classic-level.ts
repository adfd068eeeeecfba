/** Loads classic-level from the user's project. It is a native add-on, so Everwrite omits it. */

import { createRequire } from "node:module";
import { resolve } from "node:path";
import { messageOf } from "../../../src/errors.ts";
import { CommandError } from "../../cli/exit.ts";

export type LevelEntry = readonly [key: Buffer, value: Buffer];

/** The part of classic-level's API that the import uses. */
export interface LevelDatabase {
  open(): Promise<void>;
  close(): Promise<void>;
  iterator(options: object): { nextv(count: number): Promise<LevelEntry[]> };
}

export type LevelConstructor = new (location: string, options?: object) => LevelDatabase;

/** `level` re-exports classic-level, which pnpm and Yarn may hide from the project itself. */
const exportByPackage = { "classic-level": "ClassicLevel", level: "Level" };

/** Resolves classic-level from the working directory. */
export function loadClassicLevel(): LevelConstructor {
  const requireFromProject = createRequire(resolve("package.json"));
  let problem = `it is not installed in ${process.cwd()}`;
  for (const [name, exportName] of Object.entries(exportByPackage)) {
    let path: string | undefined;
    try {
      path = requireFromProject.resolve(name);
      const exported: unknown = requireFromProject(path)[exportName];
      if (typeof exported === "function") return exported as LevelConstructor;
      problem = `the installed version of ${name} does not provide it`;
    } catch (error) {
      if (path === undefined) continue;
      problem = `${name} failed to load: ${messageOf(error).split("\n", 1).join()}`;
    }
  }
  throw new CommandError(
    "PACKAGE_MISSING",
    `importing LevelDB needs classic-level, but ${problem}`,
  );
}
