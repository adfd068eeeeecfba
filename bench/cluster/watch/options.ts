/** Turns the arguments of `bench watch` into a list of measurements. */
import { tmpdir } from "node:os";
import {
  parseBenchArguments,
  parseIntegerFlag,
  parseIntegerList,
  UsageError,
} from "../../lib/arguments.ts";
import { type ComparedStores, type Part, parts } from "./parts.ts";
import type { WatchSettings } from "./settings.ts";
import { type WatchStore, watchStores } from "./stores.ts";

interface Run {
  readonly label: string;
  readonly stores: ComparedStores;
  readonly settings: WatchSettings;
}

interface PlannedPart {
  readonly name: string;
  readonly part: Part;
  readonly settings: WatchSettings;
  readonly runs: readonly Run[];
}

interface WatchOptions {
  readonly plan: readonly PlannedPart[];
  readonly directory: string;
  readonly baseline: string | undefined;
  readonly peersDirectory: string | undefined;
}

interface RowFlags {
  readonly viewers: readonly number[] | undefined;
  /** Undefined without --baseline. */
  readonly pairedViewersMax: number | undefined;
}

const storeNames = watchStores.map(({ name }) => name);

export const watchUsage = `\
bench watch [PART…]    measure watches and pub/sub (default: every part)
  rate                 the write rate without and with one prefix watcher, and the watcher's backlog
  latency              the time from a write or PUBLISH to its event
  idle                 the memory and CPU time of idle watches, the latency of a get, and a stop
  stalled              the write rate and memory with a consumer that never reads
  viewers              quorum reads, CPU time and latency with 1, 100 and 1,000 viewers of one prefix
  viewers-full-rate    the same with 64 writers and one viewer
  unwatched            the CPU time that 5,000 viewers of one key each add to writes of other keys
  stream-memory        the memory of 10,000 idle streams of one prefix, beside a bare HTTP server
  reconnect            1,000 streams resume at once after their node restarts

--stores A,B           default: a selection for each part, from
                       everwrite, everwrite-consistent, etcd (a viewer is a watch of one client),
                       everwrite-clients, everwrite-consistent-clients, etcd-clients (of its own client),
                       everwrite-http, everwrite-consistent-http (a stream), everwrite-redis, redis
--viewers A,B          numbers of viewers in the last five parts
--hot-keys N           in the viewers parts, overwrite N keys instead of writing new ones
--baseline D           also measure the nodes and client in this package directory, 0.4.0 or later
--baseline-viewers 100 the viewers parts omit the baseline for more viewers than this
--seconds 3            duration of a measurement or round; stalled takes twice as long
                       (viewers: 2; viewers-full-rate and unwatched: 1)
--rounds 3             rounds of the rate part (viewers: 2; viewers-full-rate and unwatched: 4)
--warm-up 8            seconds at the full rate before the viewers parts and unwatched
--rate 1000            writes per second in the latency part (viewers: 200; reconnect: 10)
--watches 10000        number of watches in the idle part
--idle-seconds 30      duration of the idle part; a watch renews its polls every 28 s (stream-memory: 5)
--dir D                server data directory (default: the system's temporary directory)
--peers-dir D          where to install etcd's client`;

/** Returns undefined for --help. */
export function parseWatchOptions(argv: readonly string[]): WatchOptions | undefined {
  const { values, positionals } = parseBenchArguments(argv, {
    stores: { type: "string" },
    viewers: { type: "string" },
    "hot-keys": { type: "string" },
    baseline: { type: "string" },
    "baseline-viewers": { type: "string" },
    seconds: { type: "string" },
    "warm-up": { type: "string" },
    rounds: { type: "string" },
    rate: { type: "string" },
    watches: { type: "string" },
    "idle-seconds": { type: "string" },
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
  const integer = (name: Exclude<keyof typeof values, "help">, max: number): number | undefined => {
    const text = values[name];
    return text === undefined ? undefined : parseIntegerFlag(name, text, { min: 1, max });
  };
  const pairedViewersMax = integer("baseline-viewers", 10_000) ?? 100;
  const flags: RowFlags = {
    viewers:
      values.viewers === undefined
        ? undefined
        : parseIntegerList("viewers", values.viewers, { min: 0, max: 10_000 }),
    pairedViewersMax: values.baseline === undefined ? undefined : pairedViewersMax,
  };
  const plan = partNames.map((name) => {
    const part = parts[name]!;
    const settings: WatchSettings = {
      directory: values.dir,
      seconds: integer("seconds", 3600) ?? part.settings?.seconds ?? 3,
      rounds: integer("rounds", 100) ?? part.settings?.rounds ?? 3,
      rate: integer("rate", 100_000) ?? part.settings?.rate ?? 1000,
      watches: integer("watches", 10_000) ?? 10_000,
      warmUpSeconds: integer("warm-up", 3600) ?? 8,
      idleSeconds: integer("idle-seconds", 3600) ?? part.settings?.idleSeconds ?? 30,
      viewers: 1,
      hotKeys: integer("hot-keys", 10_000),
    };
    const names = chosen?.filter((store) => part.supported?.includes(store) ?? true);
    const runs = watchStores
      .filter((store) => (names ?? part.defaults).includes(store.name))
      .flatMap((store) => runsOf(part, store, settings, flags));
    return { name, part, settings, runs };
  });
  const { dir: directory, baseline, "peers-dir": peersDirectory } = values;
  return { plan, directory, baseline, peersDirectory };
}

function runsOf(part: Part, store: WatchStore, settings: WatchSettings, flags: RowFlags): Run[] {
  const { pairedViewersMax } = flags;
  const counts = part.viewers && (flags.viewers ?? part.viewers(store));
  return (counts ?? [1]).flatMap((viewers) => {
    const run = (...stores: ComparedStores): Run => ({
      label: counts === undefined ? stores[0].name : `${stores[0].name}, ${viewers}`,
      stores,
      settings: { ...settings, viewers },
    });
    const { baseline } = store;
    if (baseline === undefined || pairedViewersMax === undefined) return [run(store)];
    if (!part.pairsBaseline) return [run(store), run(baseline)];
    // Release 0.4.0 needs minutes to deliver a few seconds of writes to 1,000 viewers.
    return [viewers > pairedViewersMax ? run(store) : run(store, baseline)];
  });
}

function checkNames(kind: string, names: readonly string[], known: readonly string[]): void {
  const unknown = names.find((name) => !known.includes(name));
  if (unknown !== undefined)
    throw new UsageError(
      `bench watch: unknown ${kind} ${unknown}; choose from ${known.join(", ")}`,
    );
}
