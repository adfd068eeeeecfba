/**
 * Entry point of "everwrite/keyv": `KeyvEverwrite`, a store for Keyv 5 and 6. It has Keyv 5's interface,
 * with relative TTLs, which Keyv 6 also accepts.
 */
import { EventEmitter } from "node:events";
import { describeType } from "../../native-free-engine/base/text.ts";
import { invalidType } from "../errors.ts";
import {
  type AdapterLocation,
  type AdapterOpenOptions,
  type AdapterOptions,
  Backend,
  optionsOf,
  prefixOf,
  ttlMsOf,
} from "./backend.ts";

export type KeyvEverwriteOptions = AdapterOptions;

export interface KeyvEverwriteEntry {
  readonly key: string;
  readonly value: unknown;
  /** Time to live in milliseconds. Default: the bucket's TTL, or else no expiry. */
  readonly ttl?: number | undefined;
}

/**
 * Stores each key as `keyv:NAMESPACE:KEY`. The first call opens the database. If that fails, the call
 * rejects and the next one tries again. Keyv assigns `namespace`, so each Keyv needs its own store.
 */
export class KeyvEverwrite extends EventEmitter {
  /** Keyv 5 has `iterator` only if `url` names a database that it knows. The location may hold a token. */
  readonly opts: Record<string, unknown> = { dialect: "everwrite", url: "iterable, as etcd is" };
  /** Keyv 6 leaves namespaces to a store only if this property exists. */
  namespace: string | undefined = undefined;
  readonly #backend: Backend;
  #isKeyv6 = false;

  constructor(location: AdapterLocation | KeyvEverwriteOptions, options?: AdapterOpenOptions) {
    super();
    this.#backend = new Backend({ ...optionsOf(location), ...options });
  }

  /**
   * Only Keyv 6 reads this property, when it receives the store. That identifies the version, on which
   * `get` and `deleteMany` depend. Undefined selects relative TTLs.
   */
  get capabilities(): undefined {
    this.#isKeyv6 = true;
    return undefined;
  }

  /** Returns the serialized value. Keyv 5 discards a rejection of `get`, so a failure also emits `error`. */
  async get<Value = string>(key: string): Promise<Value | undefined> {
    const stored = this.#prefix + key;
    try {
      const found = await this.#backend.run((db) => db.get(stored, { valueEncoding: "utf8" }));
      // Keyv's type parameter describes the value before serialization.
      return found.value as Value | undefined;
    } catch (error) {
      if (!this.#isKeyv6 && this.listenerCount("error") > 0) this.emit("error", error);
      throw error;
    }
  }

  async getMany<Value = string>(keys: readonly string[]): Promise<(Value | undefined)[]> {
    return this.#backend.readMany(
      this.#storedKeys(keys),
      ({ value }) => value as Value | undefined,
    );
  }

  async has(key: string): Promise<boolean> {
    const stored = this.#prefix + key;
    return this.#backend.run((db) => db.has(stored));
  }

  async hasMany(keys: readonly string[]): Promise<boolean[]> {
    return this.#backend.readMany(this.#storedKeys(keys), ({ value }) => value !== undefined);
  }

  /** `value` must be a string, as Keyv's serializer returns. `ttl` is in milliseconds. */
  async set(key: string, value: unknown, ttl?: number): Promise<boolean> {
    const [stored, text] = [this.#prefix + key, checkedText(value)];
    const options = { valueEncoding: "utf8", ttlMs: ttlMsOf(ttl) } as const;
    await this.#backend.run((db) => db.set(stored, text, options));
    return true;
  }

  /** Not atomic. Rejects if any key failed, with each key's outcome in the error's `results`. */
  setMany(entries: readonly KeyvEverwriteEntry[]): Promise<boolean[]>;
  /** Keyv 5 declares no result, although it returns the store's result to its caller. */
  setMany(entries: readonly KeyvEverwriteEntry[]): Promise<void>;
  async setMany(entries: readonly KeyvEverwriteEntry[]): Promise<unknown> {
    const prefix = this.#prefix;
    const writes = entries.map(({ key, value, ttl }) => ({
      key: prefix + key,
      value: checkedText(value),
      ttlMs: ttlMsOf(ttl),
    }));
    const results = await this.#backend.run((db) => db.setMany(writes, { valueEncoding: "utf8" }));
    return results.map(({ ok }) => ok);
  }

  /** Returns whether the key existed. */
  async delete(key: string): Promise<boolean> {
    const stored = this.#prefix + key;
    return (await this.#backend.run((db) => db.delete(stored))).existed === true;
  }

  /** Returns whether all keys existed, or one result per key to Keyv 6. Rejects as `setMany` does. */
  deleteMany(keys: readonly string[]): Promise<boolean>;
  async deleteMany(keys: readonly string[]): Promise<boolean | boolean[]> {
    const stored = this.#storedKeys(keys);
    const results = await this.#backend.run((db) => db.deleteMany(stored));
    const existed = results.map((result) => result.ok && result.existed === true);
    return this.#isKeyv6 ? existed : existed.every(Boolean);
  }

  /** Deletes the keys of this namespace only, also if the namespace is undefined. */
  async clear(): Promise<void> {
    const prefix = this.#prefix;
    await this.#backend.run((db) => db.clear({ prefix }));
  }

  /** Yields the keys and serialized values of a namespace in key order. */
  async *iterator<Value = string>(
    namespace: string | undefined = this.namespace,
  ): AsyncGenerator<[key: string, value: Awaited<Value>], void> {
    const prefix = prefixOf("keyv", namespace);
    const options = { prefix, keyEncoding: "utf8", valueEncoding: "utf8" } as const;
    for await (const [key, { value }] of await this.#backend.run((db) => db.scan(options)))
      yield [key.slice(prefix.length), value as Awaited<Value>];
  }

  /** Waits for pending calls, and closes a database that the store opened. Later calls reject with CLOSED. */
  async disconnect(): Promise<void> {
    await this.#backend.close();
  }

  get #prefix(): string {
    return prefixOf("keyv", this.namespace);
  }

  #storedKeys(keys: readonly string[]): string[] {
    const prefix = this.#prefix;
    return keys.map((key) => prefix + key);
  }
}

function checkedText(value: unknown): string {
  if (typeof value === "string") return value;
  const problem = `the serialized value must be a string, got ${describeType(value)}`;
  throw invalidType(`${problem}; give Keyv a serializer that returns strings`);
}

// biome-ignore lint/style/noDefaultExport: Keyv's users import a store as the default export.
export default KeyvEverwrite;
