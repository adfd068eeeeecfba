/** Runs Keyv's test suite. It creates many stores that must see the same data, and closes none. */
import keyvTestSuite, { keyvIteratorTests } from "@keyv/test-suite";
import KeyvEverwrite from "everwrite/keyv";
import Keyv from "keyv";
import * as vitest from "vitest";

const stores = [];

function createStore() {
  stores.push(new KeyvEverwrite("./suite-data"));
  return stores.at(-1);
}

vitest.afterAll(async () => {
  // The first store runs the node, so it closes last.
  for (const store of stores.reverse()) await store.disconnect();
});

keyvTestSuite(vitest, Keyv, createStore);
keyvIteratorTests(vitest, Keyv, createStore);
