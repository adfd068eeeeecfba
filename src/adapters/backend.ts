/** What the adapters share: a database that opens at the first call, key prefixes, TTLs and batch reads. */
import { isUrl } from "../../native-free-engine/base/absolute-path.ts";
import type { Found } from "../client/api.ts";
import { ttlMsMax } from "../core/base/limits.ts";
import { ClusterError, invalidArgument } from "../errors.ts";
import type { Database, OpenOptions } from "../open/api.ts";
import { locationOf } from "../open/location.ts";

/** The result of `open`, with any encodings. An adapter names the encodings in each call. */
export type AnyDatabase = { readonly [Name in keyof Database]: unknown };

/** A location of `open`, or an open database, which the adapter never closes. */
export type AdapterLocation = string | URL | AnyDatabase;

/** The options of `open`, except the encodings. An open database accepts none of them. */
export type AdapterOpenOptions = Omit<OpenOptions, "valueEncoding" | "keyEncoding">;

export interface AdapterOptions extends AdapterOpenOptions {
  /** Required, unless `uri` is set. */
  readonly location?: AdapterLocation | undefined;
  /** An alias of `location`. */
  readonly uri?: AdapterLocation | undefined;
}

/** A given `timeoutMs` covers all keys of a `getMany`, so a larger batch is then read in several calls. */
const keysPerTimeout = 256;

export class Backend {
  readonly #open: () => Promise<Database>;
  readonly #isOwner: boolean;
  readonly #keysPerRead: number;
  readonly #pending = new Set<Promise<unknown>>();
  #opening: Promise<Database> | undefined;
  #closing: Promise<void> | undefined;

  constructor({ uri, location = uri, ...options }: AdapterOptions) {
    this.#isOwner = !isDatabase(location);
    this.#keysPerRead = options.timeoutMs === undefined ? Number.POSITIVE_INFINITY : keysPerTimeout;
    try {
      this.#open = openerOf(location, options);
    } catch (error) {
      // Each call reports an invalid location, as it reports any other failure to open.
      this.#open = () => Promise.reject(error);
    }
  }

  /** Opens the database if necessary. Operations start in the order of the calls. */
  run<T>(operation: (database: Database) => T | Promise<T>): Promise<T> {
    if (this.#closing !== undefined)
      return Promise.reject(new ClusterError("CLOSED", "the adapter was closed; create a new one"));
    this.#opening ??= this.#open().catch((error: unknown) => {
      this.#opening = undefined;
      throw error;
    });
    const result = this.#opening.then(operation);
    this.#pending.add(result);
    return result.finally(() => this.#pending.delete(result));
  }

  /** Reads text values, and returns the result of `convert` for each, in the order of `keys`. */
  readMany<T>(keys: readonly string[], convert: (found: Found<string>) => T): Promise<T[]> {
    return this.run(async (database) => {
      const results: T[] = [];
      for (let start = 0; start < keys.length; start += this.#keysPerRead) {
        const part = keys.slice(start, start + this.#keysPerRead);
        for (const found of await database.getMany(part, { valueEncoding: "utf8" }))
          results.push(convert(found));
      }
      return results;
    });
  }

  /** Waits for pending operations, then closes the database if this adapter opened it. */
  close(): Promise<void> {
    this.#closing ??= Promise.allSettled(this.#pending).then(async () => {
      if (this.#isOwner) await (await this.#opening)?.close();
    });
    return this.#closing;
  }
}

function openerOf(location: unknown, options: AdapterOpenOptions): () => Promise<Database> {
  if (isDatabase(location)) {
    const [name] = Object.entries(options).find(([, value]) => value !== undefined) ?? [];
    if (name === undefined) return () => Promise.resolve(location);
    throw invalidArgument(`option ${name} has no effect on an open database; pass it to open`);
  }
  // The working directory may change before the first call.
  const resolved = locationOf(location);
  return async () => (await import("../open/open.ts")).open(resolved, options);
}

function isDatabase(input: unknown): input is Database {
  return typeof input === "object" && input !== null && "client" in input && "getMany" in input;
}

/** Converts each form of an adapter's first argument to an options object. */
export function optionsOf<O extends AdapterOptions>(
  input: AdapterLocation | O,
): O | { location: AdapterLocation } {
  const isOptions =
    typeof input === "object" && input !== null && !isUrl(input) && !isDatabase(input);
  return isOptions ? (input as O) : { location: input as AdapterLocation };
}

/** Colons in `namespace` are escaped, so that the prefix of "a" does not match the keys of "a:b". */
export function prefixOf(library: "keyv" | "unstorage", namespace: string | undefined): string {
  return `${library}:${(namespace ?? "").replace(/[%:]/g, encodeURIComponent)}:`;
}

/**
 * Converts a library's TTL in ms to one that the database accepts. Zero means no TTL. A negative TTL
 * becomes the shortest one, and a TTL over the limit never expires.
 */
export function ttlMsOf(ttlMs: number | undefined): number | undefined {
  if (ttlMs === undefined || ttlMs === null || ttlMs === 0) return undefined;
  return ttlMs > ttlMsMax ? Number.POSITIVE_INFINITY : Math.max(ttlMs, 1);
}
