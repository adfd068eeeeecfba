import * as fc from "fast-check";
import { expect, test } from "vitest";
import { QueueTable } from "../../../src/client/queue/queue-table.ts";
import { seed } from "../../support/random.ts";

test("the table finds its queues and lists them oldest first, while it grows and shrinks", async () => {
  const range = fc.tuple(fc.boolean(), fc.nat(3_000), fc.nat(3_000));
  const check = (steps: [boolean, number, number][]) => {
    const table = new QueueTable();
    const model = new Map();
    for (const [adds, from, count] of steps) {
      for (let i = from; i < from + count; i++) {
        const name = `bucket\0key ${i}`;
        if (table.has(name) !== model.has(name)) expect.fail(`wrong answer for ${name}`);
        if (adds) model.set(name, table.findOrAdd(name, 0));
        else if (model.has(name)) {
          table.delete(model.get(name));
          model.delete(name);
        }
      }
      const names = [];
      for (let queue = table.oldest; queue; queue = queue.newer) names.push(queue.name);
      expect(names.join()).toBe([...model.keys()].join());
    }
  };
  await fc.assert(fc.property(fc.array(range), check), { seed, numRuns: 20 });
});
