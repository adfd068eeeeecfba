/** A watch of the items under a prefix. It yields long keys in full, and continues after a reopen. */
import type { Watch } from "../client/api.ts";
import type { Database } from "../open/api.ts";
import type { Backend } from "./backend.ts";
import type { KeyEvent } from "./changes.ts";
import { decodeItem, isHashed, startOf } from "./long-keys.ts";

export class ItemWatch implements AsyncIterable<KeyEvent> {
  readonly #backend: Backend;
  readonly #prefix: string;
  #watch: Watch<Buffer, string> | undefined;
  #isStopped = false;

  constructor(backend: Backend, prefix: string) {
    this.#backend = backend;
    this.#prefix = prefix;
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<KeyEvent, void> {
    let database = await this.#liveDatabase();
    while (!this.#isStopped) {
      let failure: { error: unknown } | undefined;
      try {
        yield* this.#eventsOf(database);
      } catch (error) {
        failure = { error };
      }
      if (this.#isStopped) return;
      const previous = database;
      database = await this.#liveDatabase().catch(() => previous);
      if (database !== previous) continue;
      if (failure !== undefined) throw failure.error;
      return;
    }
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#watch?.return();
  }

  /** The read makes the backend reopen a deleted directory. */
  #liveDatabase(): Promise<Database> {
    return this.#backend.run((db) => db.has(startOf(this.#prefix)).then(() => db));
  }

  async *#eventsOf(database: Database): AsyncGenerator<KeyEvent, void> {
    const prefix = startOf(this.#prefix);
    // A delete has no value from which to read a long key.
    const longKeys = new Map<string, string>();
    this.#watch = database.watch({ prefix, keyEncoding: "utf8", valueEncoding: "buffer" });
    for await (const event of this.#watch) {
      if (!("key" in event)) {
        yield event;
        continue;
      }
      let key: string | undefined = event.key;
      if (isHashed(event.key)) {
        if (event.type === "put") longKeys.set(event.key, decodeItem(event.key, event.value).key);
        key = longKeys.get(event.key);
        if (event.type === "delete") longKeys.delete(event.key);
      }
      if (key?.startsWith(this.#prefix)) yield { ...event, key };
    }
  }
}
