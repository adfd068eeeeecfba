/** Entry point of "everwrite/unstorage": `everwriteDriver`, a driver for unstorage. */
import { types } from "node:util";
import { describeType } from "../../native-free-engine/base/text.ts";
import type { Watch } from "../client/api.ts";
import { invalidType } from "../errors.ts";
import {
  type AdapterLocation,
  type AdapterOptions,
  Backend,
  optionsOf,
  prefixOf,
  ttlMsOf,
} from "./backend.ts";
import { type ChangeListener, forwardChanges } from "./changes.ts";

export interface EverwriteDriverOptions extends AdapterOptions {
  /** Drivers with different bases share no keys, even if one base starts with the other. Default: "". */
  readonly base?: string | undefined;
  /** Default time to live in seconds. Default: the bucket's TTL, or else no expiry. */
  readonly ttl?: number | undefined;
}

export interface ItemOptions {
  /** Time to live in seconds. It overrides the driver's `ttl`, and 0 disables that. */
  readonly ttl?: number | undefined;
}

/** The part of unstorage's `Driver` that Everwrite implements. */
export interface EverwriteDriver {
  readonly name: "everwrite";
  readonly flags: { readonly ttl: true };
  hasItem(key: string): Promise<boolean>;
  /** Rejects with VALUE_ENCODING for a raw item that is not valid UTF-8. */
  getItem(key: string): Promise<string | null>;
  getItems(items: readonly { key: string }[]): Promise<{ key: string; value: string | null }[]>;
  getItemRaw(key: string): Promise<Buffer | null>;
  setItem(key: string, value: string, options?: ItemOptions): Promise<void>;
  /** Not atomic. Rejects if any key failed, with each key's outcome in the error's `results`. */
  setItems(
    items: readonly { key: string; value: string; options?: ItemOptions | undefined }[],
    options?: ItemOptions,
  ): Promise<void>;
  /** `value` is a string, an ArrayBuffer or a view of one. */
  setItemRaw(key: string, value: unknown, options?: ItemOptions): Promise<void>;
  removeItem(key: string): Promise<void>;
  getKeys(base?: string): Promise<string[]>;
  clear(base?: string): Promise<void>;
  /**
   * Reports the changes of all processes, and expiries. It first reads every item, and keeps each key
   * in memory. It keeps the process alive until the returned function or `dispose` is called.
   */
  watch(listener: ChangeListener): Promise<() => Promise<void>>;
  /** Waits for pending calls, ends the watches, and closes a database that the driver opened. */
  dispose(): Promise<void>;
}

/**
 * Returns a driver that stores each key as `unstorage:BASE:KEY`. The first call opens the database. If
 * that fails, the call rejects and the next one tries again.
 */
export function everwriteDriver(input: EverwriteDriverOptions | AdapterLocation): EverwriteDriver {
  const { base, ttl, ...others }: EverwriteDriverOptions = optionsOf(input);
  const backend = new Backend(others);
  const prefix = prefixOf("unstorage", base);
  const watches = new Set<Watch<Uint8Array, string>>();
  const ttlMsFor = (options: ItemOptions | undefined): number | undefined =>
    ttlMsOf((options?.ttl ?? ttl ?? 0) * 1000);

  return {
    name: "everwrite",
    flags: { ttl: true },
    hasItem: (key) => backend.run((db) => db.has(prefix + key)),
    async getItem(key) {
      const found = await backend.run((db) => db.get(prefix + key, { valueEncoding: "utf8" }));
      return found.value ?? null;
    },
    async getItems(items) {
      const keys = items.map(({ key }) => key);
      const stored = keys.map((key) => prefix + key);
      const values = await backend.readMany(stored, ({ value }) => value);
      return keys.map((key, index) => ({ key, value: values[index] ?? null }));
    },
    async getItemRaw(key) {
      const found = await backend.run((db) => db.get(prefix + key, { valueEncoding: "buffer" }));
      return found.value ?? null;
    },
    async setItem(key, value, options) {
      const ttlMs = ttlMsFor(options);
      await backend.run((db) => db.set(prefix + key, value, { valueEncoding: "utf8", ttlMs }));
    },
    async setItems(items, shared) {
      const writes = items.map(({ key, value, options }) => ({
        key: prefix + key,
        value,
        ttlMs: ttlMsFor({ ...shared, ...options }),
      }));
      await backend.run((db) => db.setMany(writes, { valueEncoding: "utf8" }));
    },
    async setItemRaw(key, value, options) {
      const [bytes, ttlMs] = [checkedRaw(value), ttlMsFor(options)];
      await backend.run((db) => db.set(prefix + key, bytes, { valueEncoding: "view", ttlMs }));
    },
    async removeItem(key) {
      await backend.run((db) => db.delete(prefix + key));
    },
    async getKeys(start = "") {
      const options = { prefix: prefix + start, keyEncoding: "utf8" } as const;
      const keys = await backend.run((db) => db.keys(options).toArray());
      return keys.map((key) => key.slice(prefix.length));
    },
    async clear(start = "") {
      await backend.run((db) => db.clear({ prefix: prefix + start }));
    },
    async watch(listener) {
      const watch = await backend.run((db) => {
        const created = db.watch({ prefix, keyEncoding: "utf8", valueEncoding: "view" });
        watches.add(created);
        return created;
      });
      const unwatch = async (): Promise<void> => {
        watches.delete(watch);
        await watch.return();
      };
      try {
        await forwardChanges(watch, (change, key) => listener(change, key.slice(prefix.length)));
      } catch (error) {
        await unwatch();
        throw error;
      }
      return unwatch;
    },
    async dispose() {
      try {
        await backend.close();
      } finally {
        // A database that the caller opened stays open, so its watches must be ended here.
        await Promise.all(Array.from(watches, (watch) => watch.return()));
        watches.clear();
      }
    },
  };
}

function checkedRaw(value: unknown): string | Uint8Array {
  if (typeof value === "string") return value;
  if (types.isAnyArrayBuffer(value)) return new Uint8Array(value);
  if (ArrayBuffer.isView(value))
    return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  const problem = `a raw item must be a string or bytes, got ${describeType(value)}`;
  throw invalidType(`${problem}; store other types with setItem`);
}

// biome-ignore lint/style/noDefaultExport: unstorage loads a driver from its module's default export.
export default everwriteDriver;
