/** `bench watch`: measures watches and pub/sub beside etcd's watch and Redis's pub/sub. */
import { mkdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { parseBenchArguments, parseIntegerFlag, UsageError } from "../../lib/arguments.ts";
import type { BenchOutput } from "../../lib/output.ts";
import { installPeers, usePeersDirectory } from "../../lib/peers.ts";
import {
  captureEnvironment,
  describeEnvironment,
  environmentWarnings,
} from "../../report/environment.ts";
import { alignColumns } from "../../report/table.ts";
import { isInstalled } from "../servers.ts";
import { idleRows } from "./idle.ts";
import { type WatchStore, watchStores } from "./stores.ts";
import { latencyRows, type Row, rateRows, stalledRows, type WatchSettings } from "./writes.ts";

interface Part {
  title(settings: WatchSettings): string;
  readonly columns: Row;
  /** The stores that the part measures without --stores. */
  readonly defaults: readonly string[];
  /** The stores that --stores can select. Default: all. */
  readonly supported?: readonly string[];
  baseline?(settings: WatchSettings): Promise<Row[]>;
  rows(store: WatchStore, settings: WatchSettings): Promise<Row[]>;
}

const storeNames = watchStores.map(({ name }) => name);
const parts: Readonly<Record<string, Part>> = {
  rate: {
    title: () => "64 writers of new keys; the watcher's backlog when they stop",
    columns: ["writes/s", "server µs", "writes behind", "ms behind", "resets"],
    defaults: ["everwrite", "etcd"],
    rows: rateRows,
  },
  latency: {
    title: ({ rate }) => `ms until the event at ${rate} writes/s; 0 if it precedes the reply`,
    columns: ["from reply p50", "p99", "from request p50", "p99"],
    defaults: storeNames.filter((name) => name !== "everwrite-http"),
    rows: latencyRows,
  },
  idle: {
    title: ({ watches, idleSeconds }) => `one node with ${watches} watches for ${idleSeconds} s`,
    columns: ["added MiB", "% of a core", "get p50 ms", "p99 ms", "max ms", "stop ms"],
    defaults: ["everwrite", "everwrite-http"],
    supported: ["everwrite", "everwrite-http"],
    baseline: (settings) => idleRows(undefined, settings),
    rows: idleRows,
  },
  stalled: {
    title: ({ seconds }) => `64 writers of new keys for ${2 * seconds} s`,
    columns: ["writes/s", "server µs", "server peak MiB", "consumer added MiB"],
    defaults: ["everwrite", "everwrite-http"],
    rows: stalledRows,
  },
};

const watchUsage = `\
bench watch [PART…]    measure watches and pub/sub (default: every part)
  rate                 the write rate without and with one prefix watcher, and the watcher's backlog
  latency              the time from a write or PUBLISH to its event
  idle                 the memory and CPU time of idle watches, the latency of a get, and a stop
  stalled              the write rate and memory with a consumer that never reads

--stores A,B           default: a selection for each part, from
                       ${storeNames.join(", ")}
--seconds 3            duration of a measurement; stalled takes twice as long
--rounds 3             rounds of the rate part
--rate 1000            writes per second in the latency part
--watches 10000        number of idle watches
--idle-seconds 30      duration of the idle part; a watch renews its polls every 28 s
--dir D                server data directory (default: the system's temporary directory)
--peers-dir D          where to install etcd's client`;

/** Returns the exit code: 1 if a row failed. */
export async function runWatchSuite(argv: readonly string[], output: BenchOutput): Promise<number> {
  const options = parseWatchOptions(argv);
  if (options === undefined) {
    output.print(watchUsage);
    return 0;
  }
  const { plan, settings, peersDirectory } = options;
  if (peersDirectory !== undefined) usePeersDirectory(peersDirectory);
  const stores = watchStores.filter(
    (store) => plan.some(({ names }) => names.includes(store.name)) && prepare(store, output),
  );
  const environment = captureEnvironment();
  output.print(describeEnvironment(environment));
  for (const warning of environmentWarnings(environment)) output.print(`warning: ${warning}`);
  mkdirSync(settings.directory, { recursive: true });
  let exitCode = 0;
  for (const { name, part, names } of plan) {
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
    const selected = stores.filter((store) => names.includes(store.name));
    if (selected.length === 0) continue;
    if (part.baseline) await addRows("baseline", () => part.baseline!(settings));
    for (const store of selected) await addRows(store.name, () => part.rows(store, settings));
    const table = alignColumns([["", ...part.columns], ...rows]);
    output.print(`\n${name}: ${part.title(settings)}\n${table.trimEnd()}`);
  }
  output.print(stores.map(({ name, note }) => `\n${name}: ${note}`).join(""));
  return exitCode;
}

/** Returns undefined for --help. */
function parseWatchOptions(argv: readonly string[]) {
  const { values, positionals } = parseBenchArguments(argv, {
    stores: { type: "string" },
    seconds: { type: "string", default: "3" },
    rounds: { type: "string", default: "3" },
    rate: { type: "string", default: "1000" },
    watches: { type: "string", default: "10000" },
    "idle-seconds": { type: "string", default: "30" },
    dir: { type: "string", default: tmpdir() },
    "peers-dir": { type: "string" },
    help: { type: "boolean", short: "h" },
  });
  if (values.help) return undefined;
  const partNames = positionals.length === 0 ? Object.keys(parts) : positionals;
  const chosen = values.stores?.split(",");
  checkNames("part", partNames, Object.keys(parts));
  const supported = partNames.flatMap((name) => parts[name]!.supported ?? storeNames);
  checkNames("store", chosen ?? [], [...new Set(supported)]);
  const plan = partNames.map((name) => {
    const part = parts[name]!;
    const names = chosen?.filter((store) => part.supported?.includes(store) ?? true);
    return { name, part, names: names ?? part.defaults };
  });
  const integer = (name: "seconds" | "rounds" | "rate" | "watches" | "idle-seconds", max: number) =>
    parseIntegerFlag(name, values[name], { min: 1, max });
  const settings: WatchSettings = {
    directory: values.dir,
    seconds: integer("seconds", 3600),
    rounds: integer("rounds", 100),
    rate: integer("rate", 100_000),
    watches: integer("watches", 10_000),
    idleSeconds: integer("idle-seconds", 3600),
  };
  return { plan, settings, peersDirectory: values["peers-dir"] };
}

function checkNames(kind: string, names: readonly string[], known: readonly string[]): void {
  const unknown = names.find((name) => !known.includes(name));
  if (unknown !== undefined)
    throw new UsageError(
      `bench watch: unknown ${kind} ${unknown}; choose from ${known.join(", ")}`,
    );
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
