/**
 * The cost of the check that refuses values which JSON would change. Each value has a case for the
 * check alone, and one for a whole `set` in a directory of `open`, which includes the check.
 */
import { checkedJsonValue } from "../../../native-free-engine/base/json-value.ts";
import { open } from "../../../src/index.ts";
import type { MicroCase, MicroSuite } from "./harness.ts";

const callers = 64;

function order(id: number): object {
  const lines = [{ sku: `sku-${id}`, count: 2, price: 19.99 }];
  return { id, customer: "Ada Lovelace", isPaid: true, tags: ["gift", "express"], lines };
}

const values: Readonly<Record<string, unknown>> = {
  "1 order": order(1),
  "80 orders": Array.from({ length: 80 }, (_, id) => order(id)),
  "2,500 orders": Array.from({ length: 2_500 }, (_, id) => order(id)),
  "20,000 integers": Array.from({ length: 20_000 }, (_, i) => 7 * i),
};

export const jsonSuite: MicroSuite = {
  name: "json",
  async prepare({ directory }, cleanup) {
    const db = await open(directory);
    cleanup.defer(() => db.close());
    const keys = Array.from({ length: callers }, (_, i) => `key-${i}`);
    return Object.entries(values).flatMap(([name, value]): MicroCase[] => [
      {
        name: `set of ${name}`,
        operationsPerCall: callers,
        run: async () => void (await Promise.all(keys.map((key) => db.set(key, value)))),
      },
      {
        name: `check of ${name}`,
        operationsPerCall: callers,
        run: () => {
          for (let i = 0; i < callers; i++) checkedJsonValue(value);
        },
      },
    ]);
  },
};
