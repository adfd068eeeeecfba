/** The stores that can be compared, in the order of the tables. */
import type { StoreAdapter } from "../store.ts";
import { echoStores } from "./echo.ts";
import { etcdStore } from "./etcd.ts";
import { baselineStores, everwriteStores, pinnedStore } from "./everwrite.ts";
import { httpStores } from "./http.ts";
import { natsStore } from "./nats.ts";
import { redisStores } from "./redis.ts";

export const allStores: readonly StoreAdapter[] = [
  ...everwriteStores,
  ...redisStores,
  natsStore,
  etcdStore,
  ...httpStores,
  ...echoStores,
];

export function getStore(name: string): StoreAdapter {
  const found = [...allStores, ...baselineStores.values(), pinnedStore].find(
    (store) => store.name === name,
  );
  if (found === undefined) throw new Error(`unknown store ${name}`);
  return found;
}
