/** Locates the server and client of this Everwrite build, and of the one given with `--baseline`. */
import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { type Client, type ConnectOptions, connect } from "../../../src/index.ts";
import { UsageError } from "../../lib/arguments.ts";

export interface EverwriteBuild {
  kvctlPath(): string;
  connect(
    endpoints: readonly string[],
    options?: Pick<ConnectOptions, "timeoutMs">,
  ): Promise<Client>;
}

/** Passes the baseline's package directory to the client process. */
const directoryVariable = "EVERWRITE_BENCH_CLUSTER_BASELINE";
const kvctlFile = "dist/bin/kvctl.js";
const clientFile = "dist/src/index.js";

export const currentBuild: EverwriteBuild = {
  kvctlPath: () => fileURLToPath(new URL("../bin/kvctl.js", import.meta.url)),
  connect: (endpoints, options) => connect(endpoints, options),
};

export const baselineBuild: EverwriteBuild = {
  kvctlPath: () => baselinePath(kvctlFile),
  async connect(endpoints, options) {
    const build: { connect: typeof connect } = await import(
      pathToFileURL(baselinePath(clientFile)).href
    );
    return build.connect(endpoints, options);
  },
};

export function useBaselineBuild(directory: string): void {
  for (const file of [kvctlFile, clientFile]) {
    const path = resolve(directory, file);
    if (existsSync(path)) continue;
    throw new UsageError(
      `--baseline: ${path} does not exist; give the directory of a built or installed Everwrite`,
    );
  }
  process.env[directoryVariable] = resolve(directory);
}

function baselinePath(file: string): string {
  const directory = process.env[directoryVariable];
  if (directory === undefined) throw new Error("no baseline build is selected; use --baseline");
  return resolve(directory, file);
}
