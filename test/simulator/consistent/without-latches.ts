import { onTestFinished, vi } from "vitest";
import { Latches } from "../../../src/core/consistent/latches.ts";

/**
 * Makes a sole member's transactions store locks, as those of 0.6.0 did, until the test ends or calls the
 * returned function.
 */
export function disableLatches(): () => void {
  const spy = vi.spyOn(Latches.prototype, "acquire").mockReturnValue(undefined);
  const enable = (): void => spy.mockRestore();
  onTestFinished(enable);
  return enable;
}
