/** Adapter for another build of Everwrite, such as the previous release. See `--baseline`. */
import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { pathToFileURL } from "node:url";
import type { openEngine } from "../../../native-free-engine/index.ts";
import { UsageError } from "../../lib/arguments.ts";
import type { TargetAdapter } from "../target.ts";
import { engineTarget } from "./everwrite.ts";

/** Passes the URL of the build's engine module to child processes. */
const moduleVariable = "EVERWRITE_BENCH_BASELINE";

/** Selects the package directory that the `baseline` adapter loads. */
export function useBaseline(directory: string): void {
  const path = resolve(directory, "dist/native-free-engine/index.js");
  if (!existsSync(path)) {
    throw new UsageError(
      `--baseline: ${path} does not exist; give the directory of a built or installed Everwrite`,
    );
  }
  process.env[moduleVariable] = pathToFileURL(path).href;
}

export const baseline: TargetAdapter = {
  name: "baseline",
  notes: ["the Everwrite build given with --baseline"],
  relativeSpeed: 3,
  async open({ directory }) {
    const url = process.env[moduleVariable];
    if (url === undefined) throw new Error("no baseline build is selected; use --baseline");
    const build: { openEngine: typeof openEngine } = await import(url);
    return engineTarget(await build.openEngine(directory));
  },
};
