/**
 * Tests that salvage orders tables by age when the manifest is lost. Salvage must recover the
 * latest value of each key, or report that it had to guess the order (`orderInferred`).
 */
import { expect, test } from "vitest";
import type { LsmEngine } from "../../../native-free-engine/engine.ts";
import { salvageDatabase } from "../../../native-free-engine/tools/salvage.ts";
import { orderByAge, type TableAge } from "../../../native-free-engine/tools/salvage-order.ts";
import { filesOf } from "../../support/corruption-samples.ts";
import { directory, frozenClock, newIdentity, openFrozen } from "../../support/frozen-env.ts";
import { MemoryDisk } from "../../support/memory-disk/disk.ts";
import { pick, randomFrom, seed } from "../../support/random.ts";
import { sized } from "../../support/test-size.ts";

test("contents survive the loss of every manifest, as long as no order was inferred", async () => {
  const runs = sized({ short: 24, long: 60 });
  let checkedRuns = 0;
  for (let run = 0; run < runs; run++) {
    const random = randomFrom(seed + run);
    const disk = new MemoryDisk();
    disk.makeDirectorySync(directory);
    const engine = await openFrozen(disk);
    const contents = await writeTree(engine, random);
    const copy = disk.clone();
    await engine.close();
    for (const { file, kind } of filesOf(copy)) {
      if (kind === "manifest" || kind === "current") copy.removeSync(`${directory}/${file}`);
    }
    const { orderInferred } = await salvageDatabase(copy, frozenClock, directory, newIdentity);
    if (orderInferred) continue;
    checkedRuns += 1;
    expect(await contentsOf(copy), `SEED=${seed + run}`).toEqual(contents);
  }
  expect(checkedRuns).toBeGreaterThan(sized({ short: 3, long: 20 }));
});

test("the table with higher sequence numbers is newer, regardless of level", () => {
  const moved = tableAge({ number: 5, level: 0, sequences: [0, 100] });
  const merged = tableAge({ number: 9, level: 1, sequences: [100, 300] });
  expect(orderOf([moved, merged])).toEqual({ numbers: [9, 5], isOrderInferred: false });
});

test("if sequence ranges overlap, the table from the shallower level is newer", () => {
  const shallow = tableAge({ number: 7, level: 1, sequences: [150, 200] });
  const deep = tableAge({ number: 9, level: 2, sequences: [0, 300] });
  expect(orderOf([deep, shallow])).toEqual({ numbers: [7, 9], isOrderInferred: true });
});

test("tables with disjoint key ranges form one run", () => {
  const first = tableAge({ number: 3, level: 2, sequences: [0, 50], keys: ["a", "c"] });
  const second = tableAge({ number: 4, level: 0, sequences: [50, 60], keys: ["d", "f"] });
  const { runs, isOrderInferred } = orderByAge([second, first]);
  expect(runs.map((run) => run.map(({ number }) => number))).toEqual([[3, 4]]);
  expect(isOrderInferred).toBe(false);
});

/** Writes contiguous key ranges, so that disjoint tables and trivial moves are common. */
async function writeTree(
  engine: LsmEngine,
  random: () => number,
): Promise<ReadonlyMap<string, string>> {
  const contents = new Map<string, string>();
  for (let round = 0; round < 12; round++) {
    const from = pick(random, 60);
    for (let i = from; i < from + 1 + pick(random, 20); i++) {
      const key = `key ${String(i).padStart(3, "0")}`;
      if (pick(random, 5) === 0) {
        await engine.delete(key);
        contents.delete(key);
      } else {
        await engine.put(key, `${round}`);
        contents.set(key, `${round}`);
      }
    }
    if (pick(random, 2) === 0) await engine.flush();
    if (pick(random, 3) === 0) await engine.compact(randomRange(random));
  }
  return contents;
}

function randomRange(random: () => number) {
  const from = pick(random, 60);
  const key = (i: number) => `key ${String(i).padStart(3, "0")}`;
  return { gte: key(from), lt: key(from + pick(random, 30)) };
}

async function contentsOf(disk: MemoryDisk): Promise<ReadonlyMap<string, string>> {
  const engine = await openFrozen(disk);
  const found = new Map<string, string>();
  for await (const [key, value] of engine.scan()) {
    found.set(Buffer.from(key).toString(), Buffer.from(value).toString());
  }
  await engine.close();
  return new Map([...found].sort(([a], [b]) => (a < b ? -1 : 1)));
}

function tableAge(fields: {
  readonly number: number;
  readonly level: number;
  readonly sequences: readonly [number, number];
  readonly keys?: readonly [string, string];
}): TableAge {
  const { number, level, sequences, keys = ["a", "z"] } = fields;
  const info = {
    number,
    bytes: 1000,
    smallest: Buffer.from(keys[0]),
    largest: Buffer.from(keys[1]),
    entries: 10,
    tombstones: 0,
    minSequence: sequences[0],
    maxSequence: sequences[1],
    firstExpiry: 0,
  };
  return { info, number, level, hasMetadata: true };
}

function orderOf(tables: readonly TableAge[]) {
  const { runs, isOrderInferred } = orderByAge(tables);
  return { numbers: runs.flat().map(({ number }) => number), isOrderInferred };
}
