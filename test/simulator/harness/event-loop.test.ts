import { expect, test } from "vitest";
import { EventLoop } from "./event-loop.ts";
import { Timeline } from "./timeline.ts";

/** Each event costs ten units, and sends a reply. */
async function logOf(msPerUnit: number, arrivals: Record<string, number>): Promise<string> {
  const timeline = new Timeline();
  const loop = new EventLoop(timeline, msPerUnit);
  const log: string[] = [];
  const handle = (name: string): void => {
    log.push(`${name} runs at ${timeline.now}`);
    loop.charge(10);
    loop.send(() => log.push(`${name} replies at ${timeline.now}`));
  };
  for (const [name, at] of Object.entries(arrivals))
    timeline.after(at, () => loop.run(() => handle(name)));
  await timeline.runUntil(100);
  return log.join(", ");
}

test("events that arrive during a turn share the next one, and reply at its end", async () => {
  expect(await logOf(1, { a: 0, b: 1, c: 2 })).toBe(
    "a runs at 0, a replies at 10, b runs at 10, c runs at 20, b replies at 30, c replies at 30",
  );
});

test("without costs, nothing waits", async () => {
  expect(await logOf(0, { a: 0, b: 1 })).toBe(
    "a runs at 0, a replies at 0, b runs at 1, b replies at 1",
  );
});

test("a timer that waited for a long turn sees the CPU time of that turn", async () => {
  const timeline = new Timeline();
  const loop = new EventLoop(timeline, 1);
  const seen: number[] = [];
  timeline.after(0, () => loop.run(() => loop.charge(1)));
  for (const at of [0.1, 0.2]) timeline.after(at, () => loop.run(() => loop.charge(20)));
  for (const at of [10, 50, 60])
    timeline.after(at, () => loop.run(() => loop.send(() => seen.push(loop.recentCpuMs))));
  await timeline.runUntil(100);
  expect([seen.at(0), seen.at(-1)]).toEqual([40, 0]);
});
