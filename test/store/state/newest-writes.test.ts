import { expect, test } from "vitest";
import { NewestWrites } from "../../../src/store/state/newest-writes.ts";
import { pick, randomFrom, seed } from "../../support/random.ts";

test("reports each actor's highest counter and latest time, however many writes precede a read", () => {
  const random = randomFrom(seed);
  const partitions = [0, 1, 4095];
  const newest = new NewestWrites(4096);
  const expected = partitions.map(() => new Map());
  for (const writeCount of [1, 2047, 2048, 2049, 10_000]) {
    for (let i = 0; i < writeCount; i++) {
      const index = pick(random, partitions.length);
      const actor = `${pick(random, 2_000)}`;
      const [counter, time] = [2 ** 52 + pick(random, 1e6), 2 ** 41 + pick(random, 1e6)];
      newest.record(partitions[index]!, { actor, counter }, time);
      const known = expected[index]!.get(actor) ?? { counter, time };
      expected[index]!.set(actor, {
        counter: Math.max(counter, known.counter),
        time: Math.max(time, known.time),
      });
    }
    expect(
      partitions.map((partition) => newest.of(partition)),
      `seed ${seed}`,
    ).toEqual(expected);
  }
});
