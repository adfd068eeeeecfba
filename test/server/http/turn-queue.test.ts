import { setImmediate as nextTurn } from "node:timers/promises";
import { expect, test } from "vitest";
import { TurnQueue } from "../../../src/server/http/turn-queue.ts";

/** Returns the callers whose requests start in each turn. */
async function turnsOf(callers: readonly number[], msPerRequest: number): Promise<number[][]> {
  const started: number[] = [];
  const queue = new TurnQueue(4, () => started.length * msPerRequest);
  for (const caller of callers)
    queue.wait(caller)?.then(() => started.push(caller)) ?? started.push(caller);
  const turns: number[][] = [];
  while (turns.flat().length < callers.length) {
    turns.push(started.slice(turns.flat().length));
    await nextTurn();
  }
  return turns;
}

test.each([
  [0.01, [16, 32, 64, 128, 256, 256]],
  [0.5, [16, 8, 8, 8]],
  [100, [16, 4, 4, 4]],
])("requests of %f ms start in turns of %j", async (ms, counts) => {
  const turns = await turnsOf(Array(800).fill(1), ms);
  expect(turns.slice(0, counts.length).map(({ length }) => length)).toEqual(counts);
});

test("a light caller starts in the next turn", async () => {
  expect((await turnsOf([...Array(200).fill(1), 2], 1))[1]).toContain(2);
});

test("a caller's responses wait for a turn, but not for its waiting requests", async () => {
  const queue = new TurnQueue(4, () => 0);
  const order: string[] = [];
  const steps = [...Array(100).fill("request"), "response"] as const;
  await Promise.all(steps.map((step) => queue.wait(1, step)?.then(() => order.push(step))));
  expect(order).toEqual(["response", ...Array(84).fill("request")]);
});
