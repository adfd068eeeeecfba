/** Locates this build of Everwrite, and another one that `--baseline` names. */
import { existsSync, readFileSync } from "node:fs";
import { resolve } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { InvalidArgumentError } from "commander";
import { connect } from "../../src/index.ts";
import { optional } from "./options.ts";

export interface EverwriteBuild {
  readonly kvctlPath: string;
  /** URL of the module `everwrite`. */
  readonly clientUrl: string;
  readonly connect: typeof connect;
}

export interface OtherBuild extends EverwriteBuild {
  readonly version: string;
  /** URL of the module `everwrite/engine`. */
  readonly engineUrl: string;
}

export const currentBuild: EverwriteBuild = {
  kvctlPath: fileURLToPath(new URL("../bin/kvctl.js", import.meta.url)),
  clientUrl: new URL("../src/index.js", import.meta.url).href,
  connect,
};

export const baselineOption = optional(
  "--baseline <directory>",
  "also measure the build of Everwrite in this package directory",
  buildIn,
);

/** Parses the argument of `--baseline`. */
export function buildIn(directory: string): OtherBuild {
  const pathOf = (file: string): string => {
    const path = resolve(directory, file);
    if (existsSync(path)) return path;
    throw new InvalidArgumentError(
      `${path} does not exist. Give the directory of a built or installed Everwrite.`,
    );
  };
  const clientUrl = pathToFileURL(pathOf("dist/src/index.js")).href;
  const connectOther = async (...args: Parameters<typeof connect>) =>
    (await import(clientUrl)).connect(...args);
  return {
    version: JSON.parse(readFileSync(pathOf("package.json"), "utf8")).version,
    kvctlPath: pathOf("dist/bin/kvctl.js"),
    clientUrl,
    engineUrl: pathToFileURL(pathOf("dist/native-free-engine/index.js")).href,
    connect: connectOther as typeof connect,
  };
}
