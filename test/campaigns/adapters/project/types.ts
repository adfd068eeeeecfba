/** Compiles only if the adapters' declarations fit those of the libraries. */
import { open } from "everwrite";
import DefaultStore, { KeyvEverwrite } from "everwrite/keyv";
import everwriteDriver from "everwrite/unstorage";
import Keyv5, { type KeyvStoreAdapter } from "keyv";
import Keyv6 from "keyv6";
import { createStorage, type Driver } from "unstorage";

const db = await open<{ name: string }>(":memory:", { keyEncoding: "view" });

export const stores: KeyvStoreAdapter[] = [
  new DefaultStore("./data", { bucket: "cache" }),
  new KeyvEverwrite({ uri: new URL("file:///data"), timeoutMs: 1_000 }),
  new KeyvEverwrite(db),
];
export const keyvs = [
  new Keyv5<number>(new KeyvEverwrite("./data")),
  new Keyv6<number>(new KeyvEverwrite("./data")),
  new Keyv6<number>({ store: new KeyvEverwrite("./data") }),
];
export const driver: Driver = everwriteDriver({ location: db, base: "app", ttl: 60 });
export const storage = createStorage({ driver: everwriteDriver("./data") });

// @ts-expect-error The adapter chooses the encodings.
new KeyvEverwrite("./data", { valueEncoding: "json" });
// @ts-expect-error A promise of a database must be awaited.
everwriteDriver({ location: open("./data") });
