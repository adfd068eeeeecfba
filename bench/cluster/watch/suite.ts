/** `bench watch`: measures watches and pub/sub beside etcd's watch and Redis's pub/sub. */
import { mkdirSync } from "node:fs";
import type { BenchOutput } from "../../lib/output.ts";
import { installPeers, usePeersDirectory } from "../../lib/peers.ts";
import {
  captureEnvironment,
  describeEnvironment,
  environmentWarnings,
} from "../../report/environment.ts";
import { alignColumns } from "../../report/table.ts";
import { isInstalled } from "../servers.ts";
import { useBaselineBuild } from "../stores/everwrite-build.ts";
import { parseWatchOptions, watchUsage } from "./options.ts";
import type { Row } from "./settings.ts";
import type { WatchStore } from "./stores.ts";

/** Returns the exit code: 1 if a row failed. */
export async function runWatchSuite(argv: readonly string[], output: BenchOutput): Promise<number> {
  const options = parseWatchOptions(argv);
  if (options === undefined) {
    output.print(watchUsage);
    return 0;
  }
  const { plan, directory, baseline, peersDirectory } = options;
  if (baseline !== undefined) useBaselineBuild(baseline);
  if (peersDirectory !== undefined) usePeersDirectory(peersDirectory);
  const planned = new Set(plan.flatMap(({ runs }) => runs.flatMap((run) => run.stores)));
  const stores = [...planned].filter((store) => prepare(store, output));
  const environment = captureEnvironment();
  output.print(describeEnvironment(environment));
  for (const warning of environmentWarnings(environment)) output.print(`warning: ${warning}`);
  mkdirSync(directory, { recursive: true });
  let exitCode = 0;
  for (const { name, part, settings, runs } of plan) {
    const rows: Row[] = [];
    const addRows = async (label: string, measure: () => Promise<Row[]>): Promise<void> => {
      output.note(`${name}: ${label}`);
      try {
        rows.push(...(await measure()));
      } catch (error) {
        output.note(
          `${name}: ${label} failed: ${error instanceof Error ? error.message : String(error)}`,
        );
        rows.push([label, "failed"]);
        exitCode = 1;
      }
    };
    const selected = runs.filter((run) => stores.includes(run.stores[0]));
    if (selected.length === 0) continue;
    if (part.control) await addRows("no watches", () => part.control!(settings));
    for (const run of selected)
      await addRows(run.label, () => part.rows(run.stores, run.settings, output.note));
    const table = alignColumns([["", ...part.columns], ...rows]);
    output.print(`\n${name}: ${part.title(settings)}\n${table.trimEnd()}`);
  }
  output.print(stores.map(({ name, note }) => `\n${name}: ${note}`).join(""));
  return exitCode;
}

/** Installs the store's client. Returns false, with a note, if the store cannot run here. */
function prepare({ name, server, package: client }: WatchStore, { note }: BenchOutput): boolean {
  if (server !== undefined && !isInstalled(server.command)) {
    const { command, debian } = server;
    note(`${name}: skipped because ${command} is not on the PATH; install it (Debian: ${debian})`);
    return false;
  }
  const failure = client && installPeers([client], note).get(client);
  if (failure) note(`${name}: skipped because its client ${failure}`);
  return !failure;
}
