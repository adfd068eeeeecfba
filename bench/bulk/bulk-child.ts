/** The process that runs or calls one store of `bench bulk`. */
import { childTask, serveCalls } from "../lib/child-calls.ts";
import { type BulkStore, openStore, type StoreAddress } from "./stores.ts";
import { loadIfEmpty, type WorkloadName, workloads } from "./workloads.ts";

export interface BulkTask {
  readonly address: StoreAddress;
  readonly n: number;
  readonly seconds: number;
}

export type BulkCalls = typeof calls;

const { address, n, seconds } = childTask<BulkTask>();
let store: BulkStore;
let round = 0;

const calls = {
  async open() {
    store = await openStore(address);
  },

  fill: () => loadIfEmpty(store, n),

  run: (name: WorkloadName) => workloads[name].run({ store, n, seconds, round: round++ }),

  async close() {
    await store.close();
  },
};

serveCalls(calls);
