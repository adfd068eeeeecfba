import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { repositoryFiles } from "../support/repository-files.ts";
import { root } from "../support/root.ts";

const read = (path: string): string => readFileSync(join(root, path), "utf8");

test("the manual lists exactly the process warnings that the code emits", () => {
  const emitted = repositoryFiles()
    .filter((path) => /^(src|bin|native-free-engine)\/.*\.ts$/.test(path))
    .flatMap((path) => read(path).match(/(?<=(code: |warnOnce\(\s*)")EVERWRITE_\w+/g) ?? []);
  expect(read("docs/warnings.md").match(/EVERWRITE_\w+/g)).toEqual([...new Set(emitted)].sort());
});
