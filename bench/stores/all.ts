/** The stores of `bench calls`. */
import { cassandra } from "./cassandra.ts";
import { denoKv } from "./deno-kv.ts";
import { etcd } from "./etcd.ts";
import { everwriteStores } from "./everwrite.ts";
import { everwriteInterfaces } from "./everwrite-interfaces.ts";
import { lmdb } from "./lmdb.ts";
import { redis } from "./redis.ts";
import { sqlite } from "./sqlite.ts";
import type { StoreAdapter } from "./store.ts";

export const allStores: readonly StoreAdapter[] = [
  ...everwriteStores,
  ...everwriteInterfaces,
  sqlite,
  lmdb,
  denoKv,
  etcd,
  redis,
  cassandra,
];

export function storeNamed(name: string): StoreAdapter {
  return allStores.find((store) => store.name === name)!;
}
