/** Adapters for other builds of Everwrite, such as earlier releases. See `--baseline`. */
import { existsSync, readFileSync } from "node:fs";
import { resolve } from "node:path";
import { pathToFileURL } from "node:url";
import type { openEngine } from "../../../native-free-engine/index.ts";
import { UsageError } from "../../lib/arguments.ts";
import { otherBuildName } from "../../report/table.ts";
import type { TargetAdapter } from "../target.ts";
import { engineTarget } from "./everwrite.ts";

/** Passes the builds to child processes, as a JSON object from name to engine module URL. */
const buildsVariable = "EVERWRITE_BENCH_BASELINE";

/** Selects package directories. One build is named `baseline`, and several `baseline-VERSION`. */
export function useBaselines(directories: readonly string[]): void {
  const builds: Record<string, string> = {};
  for (const [at, directory] of directories.entries()) {
    const path = resolve(directory, "dist/native-free-engine/index.js");
    if (!existsSync(path)) {
      throw new UsageError(
        `--baseline: ${path} does not exist; give the directory of a built or installed Everwrite`,
      );
    }
    const name =
      directories.length === 1 ? otherBuildName : `${otherBuildName}-${readVersion(directory)}`;
    builds[name in builds ? `${name}-${at + 1}` : name] = pathToFileURL(path).href;
  }
  process.env[buildsVariable] = JSON.stringify(builds);
}

/** Returns an adapter for each build that `useBaselines` selected. */
export function baselineTargets(): TargetAdapter[] {
  const builds: Record<string, string> = JSON.parse(process.env[buildsVariable] ?? "{}");
  return Object.entries(builds).map(([name, url]) => ({
    name,
    notes: ["an Everwrite build given with --baseline"],
    relativeSpeed: 3,
    async open({ directory }) {
      const build: { openEngine: typeof openEngine } = await import(url);
      return engineTarget(await build.openEngine(directory));
    },
  }));
}

function readVersion(directory: string): string {
  return JSON.parse(readFileSync(resolve(directory, "package.json"), "utf8")).version;
}
