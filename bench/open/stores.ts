/** The stores of `bench open`. Each keeps JSON values, and syncs a write before it acknowledges it. */
import type { open } from "../../src/index.ts";
import { currentBuild } from "../lib/builds.ts";
import { loadPeer, peerUrl } from "../runner/peers.ts";

export interface LocalStore {
  /** Returns the value, or a promise of it. */
  get(key: string): unknown;
  set(key: string, value: unknown): unknown;
  setAtomically(keys: readonly string[], value: unknown): unknown;
  /** Returns the values from `first` on. */
  scan(first: string, limit: number): unknown[] | Promise<unknown[]>;
  /** Returns the number of WAL syncs since the store opened. */
  countSyncs?(): Promise<number>;
  close(): unknown;
}

export interface StoreKind {
  readonly name: string;
  /** The package to install, unless the store is a build of Everwrite. */
  readonly package?: string;
  readonly durability: string;
  open(path: string): Promise<LocalStore>;
  /** A module that imports the store, opens `process.argv[1]` and writes one key. */
  firstWriteSource(): string;
}

/** `baselineUrl` is the entry module of another build. */
export function storeKinds(baselineUrl: string | undefined): StoreKind[] {
  const current = everwrite("everwrite", currentBuild.clientUrl);
  const baseline = baselineUrl === undefined ? [] : [everwrite("baseline", baselineUrl)];
  return [current, ...baseline, sqlite, lmdb, denoKv];
}

function everwrite(name: string, url: string): StoreKind {
  return {
    name,
    durability: "syncs its WAL before it acknowledges a write",
    async open(path) {
      const build: { open: typeof open } = await import(url);
      const db = await build.open(path);
      return {
        get: async (key) => (await db.get(key)).value,
        set: (key, value) => db.set(key, value),
        setAtomically: (keys, value) => db.atomic(keys.map((key) => ({ type: "set", key, value }))),
        scan: async (gte, limit) =>
          (await db.scan({ gte, limit }).toArray()).map(([, { value }]) => value),
        countSyncs: async () =>
          ((await db.client.admin("stats")) as { io: { fsyncs: number } }).io.fsyncs,
        close: () => db.close(),
      };
    },
    firstWriteSource: () =>
      `const { open } = await import("${url}");
       const db = await open(process.argv[1]);
       await db.set("key", 1);`,
  };
}

interface Sqlite {
  exec(text: string): unknown;
  prepare(text: string): SqliteStatement;
  transaction<A extends unknown[]>(work: (...args: A) => void): (...args: A) => void;
  close(): unknown;
}

interface SqliteStatement {
  pluck(): SqliteStatement;
  run(...values: unknown[]): unknown;
  get(...values: unknown[]): string;
  all(...values: unknown[]): { value: string }[];
}

const sqliteSetup = `PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;
  CREATE TABLE IF NOT EXISTS entries (key TEXT PRIMARY KEY, value TEXT) WITHOUT ROWID;`;

const sqlite: StoreKind = {
  name: "sqlite",
  package: "better-sqlite3",
  durability: "WAL with synchronous=FULL",
  async open(path) {
    const module = await loadPeer<{ default: new (path: string) => Sqlite }>("better-sqlite3");
    const db = new module.default(path);
    db.exec(sqliteSetup);
    const insert = db.prepare("INSERT OR REPLACE INTO entries VALUES (?, ?)");
    const select = db.prepare("SELECT value FROM entries WHERE key = ?").pluck();
    const range = db.prepare("SELECT key, value FROM entries WHERE key >= ? ORDER BY key LIMIT ?");
    const set = (key: string, value: unknown) => insert.run(key, JSON.stringify(value));
    return {
      get: (key) => JSON.parse(select.get(key)),
      set,
      setAtomically: db.transaction((keys: readonly string[], value: unknown) => {
        for (const key of keys) set(key, value);
      }),
      scan: (first, limit) => range.all(first, limit).map(({ value }) => JSON.parse(value)),
      close: () => db.close(),
    };
  },
  firstWriteSource: () =>
    `const { default: Sqlite } = await import("${peerUrl("better-sqlite3")}");
     new Sqlite(process.argv[1]).exec(\`${sqliteSetup} INSERT INTO entries VALUES ('key', '1')\`);`,
};

interface Lmdb {
  get(key: string): unknown;
  put(key: string, value: unknown): Promise<unknown>;
  transaction(work: () => void): Promise<unknown>;
  getRange(range: { start: string; limit: number }): Iterable<{ value: unknown }>;
  close(): Promise<void>;
}

/** By default, lmdb resolves a put before its sync. */
const lmdbOptions = { encoding: "json", overlappingSync: false };

const lmdb: StoreKind = {
  name: "lmdb",
  package: "lmdb",
  durability: "syncs each commit, with overlappingSync off",
  async open(path) {
    const module = await loadPeer<{ open(path: string, options: object): Lmdb }>("lmdb");
    const db = module.open(path, lmdbOptions);
    return {
      get: (key) => db.get(key),
      set: (key, value) => db.put(key, value),
      setAtomically: (keys, value) =>
        db.transaction(() => {
          for (const key of keys) void db.put(key, value);
        }),
      scan: (start, limit) => Array.from(db.getRange({ start, limit }), ({ value }) => value),
      close: () => db.close(),
    };
  },
  firstWriteSource: () =>
    `const { open } = await import("${peerUrl("lmdb")}");
     await open(process.argv[1], ${JSON.stringify(lmdbOptions)}).put("key", 1);`,
};

interface DenoAtomic {
  set(key: string[], value: unknown): DenoAtomic;
  commit(): Promise<unknown>;
}

interface DenoKv {
  get(key: string[]): Promise<{ value: unknown }>;
  set(key: string[], value: unknown): Promise<unknown>;
  atomic(): DenoAtomic;
  list(
    range: { start: string[]; end: string[] },
    options: { limit: number },
  ): AsyncIterable<{ value: unknown }>;
  close(): void;
}

const denoKv: StoreKind = {
  name: "deno-kv",
  package: "@deno/kv",
  durability: "SQLite, which syncs its WAL at each commit",
  async open(path) {
    const { openKv } = await loadPeer<{ openKv(path: string): Promise<DenoKv> }>("@deno/kv");
    const kv = await openKv(path);
    return {
      get: async (key) => (await kv.get([key])).value,
      set: (key, value) => kv.set([key], value),
      setAtomically: (keys, value) =>
        keys.reduce((atomic, key) => atomic.set([key], value), kv.atomic()).commit(),
      async scan(first, limit) {
        const values: unknown[] = [];
        for await (const { value } of kv.list({ start: [first], end: ["kez"] }, { limit }))
          values.push(value);
        return values;
      },
      close: () => kv.close(),
    };
  },
  firstWriteSource: () =>
    `const { openKv } = await import("${peerUrl("@deno/kv")}");
     const kv = await openKv(process.argv[1]);
     await kv.set(["key"], 1);`,
};
