/** The parts of `bench watch`: their tables, their stores and their default settings. */
import { idleRows } from "./idle.ts";
import { reconnectColumns, reconnectRows } from "./reconnect.ts";
import type { Row, WatchSettings } from "./settings.ts";
import { type ViewerKind, type WatchStore, watchStores } from "./stores.ts";
import { streamMemoryColumns, streamMemoryRows } from "./stream-memory.ts";
import { unwatchedColumns, unwatchedRows } from "./unwatched.ts";
import { viewerColumns, viewerRows } from "./viewers.ts";
import { latencyRows, rateRows, stalledRows } from "./writes.ts";

/** The stores of one measurement: a store, or a store and its baseline. */
export type ComparedStores = readonly [WatchStore] | readonly [WatchStore, WatchStore];

export interface Part {
  title(settings: WatchSettings): string;
  readonly columns: Row;
  /** The stores that the part measures without --stores. */
  readonly defaults: readonly string[];
  /** The stores that --stores can select. Default: all. */
  readonly supported?: readonly string[];
  /** The defaults that differ from those of the other parts. */
  readonly settings?: Partial<WatchSettings>;
  /** The default of --viewers. Undefined if the part ignores that flag. */
  viewers?(store: WatchStore): readonly number[];
  /** Whether a store takes turns with its baseline. Otherwise each is measured alone. */
  readonly pairsBaseline?: boolean;
  /** Measures the first row, which has no store. */
  control?(settings: WatchSettings): Promise<Row[]>;
  rows(
    stores: ComparedStores,
    settings: WatchSettings,
    note: (line: string) => void,
  ): Promise<Row[]>;
}

function storesWith(...kinds: readonly ViewerKind[]): string[] {
  return watchStores
    .filter(({ viewer }) => viewer !== undefined && kinds.includes(viewer))
    .map(({ name }) => name);
}

function describeKeys({ hotKeys }: WatchSettings): string {
  return hotKeys === undefined ? "new keys" : `${hotKeys} keys`;
}

const viewersPart = {
  columns: viewerColumns,
  supported: storesWith("watch", "client", "stream"),
  pairsBaseline: true,
};

export const parts: Readonly<Record<string, Part>> = {
  rate: {
    title: () => "64 writers of new keys; the watcher's backlog when they stop",
    columns: ["writes/s", "server µs", "writes behind", "ms behind", "resets"],
    defaults: ["everwrite", "etcd"],
    rows: ([store], settings) => rateRows(store, settings),
  },
  latency: {
    title: ({ rate }) => `ms until the event at ${rate} writes/s; 0 if it precedes the reply`,
    columns: ["from reply p50", "p99", "from request p50", "p99"],
    defaults: ["everwrite", "everwrite-consistent", "etcd", "everwrite-redis", "redis"],
    rows: ([store], settings) => latencyRows(store, settings),
  },
  idle: {
    title: ({ watches, idleSeconds }) => `one node with ${watches} watches for ${idleSeconds} s`,
    columns: ["added MiB", "% of a core", "get p50 ms", "p99 ms", "max ms", "stop ms"],
    defaults: ["everwrite", "everwrite-http"],
    supported: ["everwrite", "everwrite-http"],
    control: (settings) => idleRows(undefined, settings),
    rows: ([store], settings) => idleRows(store, settings),
  },
  stalled: {
    title: ({ seconds }) => `64 writers of new keys for ${2 * seconds} s`,
    columns: ["writes/s", "server µs", "server peak MiB", "consumer added MiB"],
    defaults: ["everwrite", "everwrite-http"],
    rows: ([store], settings) => stalledRows(store, settings),
  },
  viewers: {
    ...viewersPart,
    title: (settings) =>
      `viewers of one prefix, at ${settings.rate} writes/s of ${describeKeys(settings)}`,
    defaults: [
      ...["everwrite", "everwrite-http", "everwrite-clients"],
      ...["everwrite-consistent", "everwrite-consistent-http", "etcd"],
    ],
    settings: { rate: 200, seconds: 2, rounds: 2 },
    viewers: ({ viewer }) => (viewer === "client" ? [100] : [1, 100, 1000]),
    rows: (stores, settings) => viewerRows(stores, settings, settings.rate),
  },
  "viewers-full-rate": {
    ...viewersPart,
    title: (settings) => `viewers of one prefix, with 64 writers of ${describeKeys(settings)}`,
    defaults: ["everwrite", "etcd"],
    settings: { seconds: 1, rounds: 4 },
    viewers: () => [1],
    rows: (stores, settings) => viewerRows(stores, settings, "full"),
  },
  unwatched: {
    title: () => "viewers of one key each, with 64 writers of other keys in their bucket",
    columns: unwatchedColumns,
    defaults: ["everwrite", "everwrite-http", "etcd"],
    supported: storesWith("watch", "stream"),
    settings: { seconds: 1, rounds: 4 },
    viewers: () => [5000],
    rows: ([store], settings, note) => unwatchedRows(store, settings, note),
  },
  "stream-memory": {
    title: ({ idleSeconds }) =>
      `one node after ${idleSeconds} s with idle streams of one prefix, and a bare Node HTTP server`,
    columns: streamMemoryColumns,
    defaults: ["everwrite-http"],
    supported: storesWith("stream"),
    settings: { idleSeconds: 5 },
    viewers: () => [10_000],
    rows: ([store], settings) => streamMemoryRows(store, settings),
  },
  reconnect: {
    title: ({ rate }) =>
      `streams of one prefix resume at once after their node restarts, at ${rate} writes/s`,
    columns: reconnectColumns,
    defaults: ["everwrite-http"],
    supported: storesWith("stream"),
    settings: { rate: 10 },
    viewers: () => [1000],
    rows: ([store], settings, note) => reconnectRows(store, settings, note),
  },
};
