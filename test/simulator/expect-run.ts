/** The assertion that the simulator's tests share. */
import { expect } from "vitest";
import { reproCommand } from "./reproduce.ts";
import { runSeed } from "./run.ts";
import type { RunOptions } from "./situation.ts";

export async function expectRunToPass(run: RunOptions): Promise<void> {
  const { violations, report, model } = await runSeed(run);
  expect(violations, `${reproCommand(run)}\n${report}`).toEqual([]);
  expect(model.isFinal).toBe(true);
  expect(model.attempts.some(({ isOk }) => isOk)).toBe(true);
}
