/** Locates and runs the TypeScript programs under test/. Node runs them without a build. */
import { spawnSync } from "node:child_process";
import { join } from "node:path";

/** Returns the path of test/NAME/main.ts. */
export function mainPath(name) {
  return join(import.meta.dirname, "..", name, "main.ts");
}

/** Runs test/NAME/main.ts. Passes `programArgs` to the program and `flags` to Node. */
export function runMain(name, { flags = [], programArgs = process.argv.slice(2) } = {}) {
  const args = [...flags, mainPath(name), ...programArgs];
  const { status } = spawnSync(process.execPath, args, { stdio: "inherit" });
  process.exitCode = status ?? 1;
}
