/** Starts a node for `kvctl serve` from a configuration file, environment variables and flags. */
import { mergeConfigSources, type NodeConfig } from "./config/config.ts";
import { readConfigFile } from "./files.ts";
import { type RunningNode, startNode } from "./server.ts";

export { logSink } from "./logging/log-sink.ts";

export interface ServeSources {
  /** Path of the JSON configuration file. */
  readonly file: string | undefined;
  readonly environment: Readonly<Record<string, string | undefined>>;
  readonly flags: Readonly<Record<string, unknown>>;
}

/** Unlike an embedded node, a standalone server logs by default. */
const defaults = { logLevel: "info" } as const;

/** Rejects with the same errors as `startNode`. */
export async function serveNode(sources: ServeSources): Promise<RunningNode> {
  const { environment, flags } = sources;
  const file = sources.file === undefined ? {} : readConfigFile(sources.file);
  const config = mergeConfigSources({ file: { ...defaults, ...file }, environment, flags });
  // The cast is safe because startNode validates the configuration before using it.
  return startNode(config as unknown as NodeConfig);
}
