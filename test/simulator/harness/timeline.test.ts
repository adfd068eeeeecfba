/**
 * Tests the order in which `Timeline` runs events and microtasks. Each test runs with inline
 * microtask draining and with the real event loop.
 */
import { describe, expect, test } from "vitest";
import { Timeline } from "./timeline.ts";

const modes = [
  { name: "with microtasks drained inline", timeline: () => new Timeline() },
  { name: "with real event-loop turns", timeline: () => new Timeline(0, "turns") },
];

describe.each(modes)("virtual time $name", ({ timeline }) => {
  test("a promise chain completes before the next event", async () => {
    const [time, seen] = [timeline(), [] as string[]];
    time.after(1, () => {
      void chain(50).then(() => seen.push("chain"));
      seen.push("first");
    });
    time.after(1, () => void seen.push("second"));
    await time.runUntil(2);
    expect(seen).toEqual(["first", "chain", "second"]);
    expect(time.now).toBe(2);
  });

  test("markAsyncWork drains microtasks after a synchronous event", async () => {
    const [time, seen] = [timeline(), [] as string[]];
    time.afterSync(1, () => {
      time.markAsyncWork();
      void chain(3).then(() => seen.push("chain"));
    });
    time.afterSync(1, () => void seen.push("next"));
    await time.runUntil(2);
    expect(seen).toEqual(["chain", "next"]);
  });

  test("afterTurn runs after microtasks and before the next event", async () => {
    const [time, seen] = [timeline(), [] as string[]];
    time.afterSync(1, () => {
      void chain(9).then(() => seen.push("chain"));
      time.afterTurn(() => {
        seen.push("end");
        void chain(9).then(() => time.afterTurn(() => seen.push("end of another")));
      });
    });
    time.afterSync(1, () => void seen.push("next"));
    await time.runUntil(2);
    expect(seen).toEqual(["chain", "end", "end of another", "next"]);
  });

  test("runUntil stops when its condition holds and can resume", async () => {
    const [time, seen] = [timeline(), [] as number[]];
    for (let at = 1; at <= 4; at++) time.after(at, () => void seen.push(at));
    await time.runUntil(10, () => seen.length === 2);
    expect(seen).toEqual([1, 2]);
    expect(time.now).toBe(2);
    await time.runUntil(3);
    expect(seen).toEqual([1, 2, 3]);
  });

  test("an exception in an event rejects runUntil, and every later call", async () => {
    const time = timeline();
    time.after(1, () => {
      throw new Error("a bug");
    });
    await expect(time.runUntil(2)).rejects.toThrow("a bug");
    await expect(time.runUntil(3)).rejects.toThrow("a bug");
  });
});

async function chain(length: number): Promise<void> {
  for (let i = 0; i < length; i++) await undefined;
}
