/** The stores of `bench open`, each with its default settings. */
import { open } from "../../src/index.ts";
import { loadPeer, peerUrl } from "../lib/peers.ts";

export interface LocalStore {
  get(index: number): Promise<unknown>;
  set(index: number): Promise<unknown>;
  setAtomically(indexes: readonly number[]): Promise<unknown>;
  /** Resolves with the number of entries. */
  scan(first: number, limit: number): Promise<number>;
  close(): unknown;
}

export interface StoreKind {
  readonly name: string;
  readonly durability: string;
  open(path: string): Promise<LocalStore>;
  /** A module that imports the store, opens `process.argv[1]` and writes one key. */
  firstWriteSource(): string;
}

interface DenoAtomic {
  set(key: string[], value: string): DenoAtomic;
  commit(): Promise<unknown>;
}

interface DenoKv {
  get(key: string[]): Promise<unknown>;
  set(key: string[], value: string): Promise<unknown>;
  atomic(): DenoAtomic;
  list(
    range: { start: string[]; end: string[] },
    options: { limit: number },
  ): AsyncIterable<unknown>;
  close(): void;
}

export const denoPackage = "@deno/kv";
const valueBytes = 100;
const value = "v".repeat(valueBytes);
const keyOf = (index: number): string => `key${String(index).padStart(8, "0")}`;

export const everwrite: StoreKind = {
  name: "everwrite",
  durability: "syncs its WAL before it acknowledges a write",
  async open(path) {
    const db = await open<string>(path);
    return {
      get: (index) => db.get(keyOf(index)),
      set: (index) => db.set(keyOf(index), value),
      setAtomically: (indexes) =>
        db.atomic(indexes.map((index) => ({ type: "set", key: keyOf(index), value }))),
      scan: async (first, limit) => (await db.scan({ gte: keyOf(first), limit }).toArray()).length,
      close: () => db.close(),
    };
  },
  firstWriteSource: () =>
    `const { open } = await import("${new URL("../src/index.js", import.meta.url)}");
     const db = await open(process.argv[1]);
     await db.set("key", 1);`,
};

export const denoKv: StoreKind = {
  name: "deno-kv",
  durability: "SQLite, which syncs its WAL at each commit",
  async open(path) {
    const { openKv } = await loadPeer<{ openKv(path: string): Promise<DenoKv> }>(denoPackage);
    const kv = await openKv(path);
    return {
      get: (index) => kv.get([keyOf(index)]),
      set: (index) => kv.set([keyOf(index)], value),
      setAtomically: (indexes) =>
        indexes.reduce((atomic, index) => atomic.set([keyOf(index)], value), kv.atomic()).commit(),
      async scan(first, limit) {
        const entries: unknown[] = [];
        for await (const entry of kv.list({ start: [keyOf(first)], end: ["kez"] }, { limit }))
          entries.push(entry);
        return entries.length;
      },
      close: () => kv.close(),
    };
  },
  firstWriteSource: () =>
    `const { openKv } = await import("${peerUrl(denoPackage)}");
     const kv = await openKv(process.argv[1]);
     await kv.set(["key"], 1);`,
};
